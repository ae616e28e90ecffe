"""Lets the leader cover the address of a dead head node's collector, and refuse everything there.

HTCondor's daemons wait 20 s for each write to a silent collector, and start no job meanwhile. A
refusal ends such a write at once.

1. An address is covered only when neither it nor its head node has answered for SILENT_ROUNDS. It
   is given back in the first round in which another machine answers for it.
2. An address that was seen to be wrong is not covered, until it is seen to be right.
3. Only the leader covers, because a standby with a broken link would take a working address. The
   standbys watch, too, so that the next leader can cover at once.
4. The address and the rule that refuses have short lifetimes. They end by themselves unless each
   further round renews them.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from functools import partial

from hadelect.config.collector_addresses import NAME
from hadelect.config.model import CollectorAddress, Config
from hadelect.core.frozen import frozen_struct, replace
from hadelect.had.driver import Driver
from hadelect.had.service_address import KernelAddress
from hadelect.had.voter_addresses import VoterAddresses
from hadelect.log import Log
from hadelect.net import neighbours
from hadelect.net.collector_answers import (
    NO_NFT,
    Answers,
    Machines,
    advice_if_missing,
    ask,
    in_words,
)
from hadelect.net.wire import Wire
from hadelect.schedulers.machine import find_tool, run_tool
from hadelect.system.clock import boottime_ms
from hadelect.system.threads import in_a_daemon_thread

SILENT_ROUNDS = 3  # A round takes neighbours.ANSWER_SECONDS.
WRONG_ROUNDS = 5  # One lost answer can make a right address look wrong.
RELAY_ROUNDS = 3  # A Linux neighbour may ignore a change of its entry within a second of the last.
PAUSE_SECONDS = 0.5  # Between two rounds, unless an address is silent.
LOOK_UP_SECONDS = 5.0
ANNOUNCE_MS = 5000
COVER_MS = 4000  # How long the evidence of one round allows a cover.
RULE_MS = 5000  # The rule is written again this often, because a firewall's reload may delete it.
NFT_SECONDS = 2.0
# The chain comes before any firewall's, which might drop the packets. It lets refusals pass,
# because the leader's own connections to a covered address come from that address.
REFUSAL = """
add table ip {table}
delete table ip {table}
table ip {table} {{
    set covered {{ type ipv4_addr; flags timeout; elements = {{ {ip} timeout 30s }}; }}
    chain input {{
        type filter hook input priority -300;
        ip daddr != @covered return
        tcp flags & rst == rst return
        icmp type destination-unreachable return
        meta l4proto tcp reject with tcp reset
        reject
    }}
}}
"""


@frozen_struct
class Evidence:
    """What the last rounds have shown about one collector's address."""

    silent: int = 0  # Rounds in a row without an answer.
    wrong: int = 0  # Rounds in a row in which the address has looked wrong.
    doubt: str = ""  # Why the address must not be covered, or "".

    @property
    def allows_cover(self) -> bool:
        return self.silent >= SILENT_ROUNDS and not self.doubt


def judged(old: Evidence, answers: Answers, lack: str, *, is_covered: bool) -> Evidence:
    """Add one round. `lack` is the doubt if a head node answers, but its collector's address not.

    A cover goes on while its head node boots, until that machine has the address again.
    """
    is_lacking = answers.heads_cards and not (answers.cards or is_covered)
    if why := answers.mistake or (lack if is_lacking else ""):
        return Evidence(0, old.wrong + 1, why if old.wrong + 1 >= WRONG_ROUNDS else old.doubt)
    if answers.obstacle:
        return Evidence(doubt=old.doubt)
    if answers.cards or answers.is_here:
        return Evidence()
    return replace(old, silent=old.silent + 1, wrong=0)


class Cover:
    """Takes one collector's address, and gives it back. The methods block."""

    def __init__(self, address: CollectorAddress) -> None:
        self._address = address
        self._kernel: KernelAddress | None = None
        self._rule_due = self._relays = 0
        self.trouble = ""  # Why the address is not covered although it should be, or "".

    @property
    def is_on(self) -> bool:
        return self._kernel is not None and not self.trouble

    def renew(self) -> None:
        until = boottime_ms() + COVER_MS
        if boottime_ms() >= self._rule_due:
            # Without the rule, this machine's collector would answer in the dead one's place.
            if why := self._refuse_connections():
                self.end()
                self.trouble = why
                return
            self._rule_due = boottime_ms() + RULE_MS
            if self._kernel:
                self._kernel.plan_announcements()
        address = self._address
        self._kernel = self._kernel or KernelAddress(address.extra, partial(in_words, address))
        self._kernel.renew((until, COVER_MS), "")
        self._kernel.announce_if_due()
        self._relays, self.trouble = RELAY_ROUNDS, self._kernel.trouble

    def end(self) -> None:
        kernel, self._kernel, self._rule_due, self.trouble = self._kernel, None, 0, ""
        if kernel:
            with contextlib.suppress(OSError):  # The address then ends with its lifetime.
                kernel.give_back()

    def redirect_neighbours(self, answers: Answers) -> None:
        """Announce the card that answers after a cover, because its own HAD may not be running."""
        cards = [card for card in answers.cards if card in answers.heads_cards] or answers.cards
        if self._relays and cards and answers.place:
            self._relays -= 1
            card = bytes.fromhex(cards[0].replace(":", ""))
            with contextlib.suppress(OSError):
                neighbours.announce_for(self._address.ip.packed, card, answers.place.device)

    def _refuse_connections(self) -> str:
        """Return why the rule could not be written, or ""."""
        if (nft := find_tool("nft")) is None:
            return NO_NFT
        ip = self._address.ip
        rules = REFUSAL.format(table=f"hadelect_{ip.packed.hex()}", ip=ip)
        ran = run_tool((nft, "-f", "-"), NFT_SECONDS, given=rules)
        said = ran.errors.strip().partition("\n")[0] or ran.complaint
        return "" if ran.code == 0 else in_words(self._address, OSError(f"nft has failed: {said}"))


@frozen_struct
class CoverReport:
    covered: tuple[CollectorAddress, ...] = ()
    warnings: tuple[str, ...] = ()
    is_urgent: bool = False  # An address is silent, so the next round follows without a pause.


class Rounds:
    """Asks the network, and acts on the answers. One thread at a time may call `run`."""

    def __init__(self) -> None:
        self._evidence: dict[CollectorAddress, Evidence] = {}
        self._covers: dict[CollectorAddress, Cover] = {}
        self._announce_at = 0

    def run(self, config: Config, machines: Machines, leads: Callable[[], bool]) -> CoverReport:
        found, warnings = ask(config.collector_addresses, machines, config.me.name), list[str]()
        for unlisted in self._covers.keys() - found.keys():
            self._covers.pop(unlisted).end()
        self._evidence = {one: self._evidence.get(one, Evidence()) for one in found}
        for address, answers in found.items():
            if address.head == config.me:
                warnings += self._keep_own(address, answers)
            else:
                warnings += self._cover_if_dead(address, answers, leads=leads())
        if not any(self._evidence[one].doubt for one in found if one.head == config.me):
            warnings += advice_if_missing(found, config.me.name)
        return CoverReport(
            tuple(address for address, cover in self._covers.items() if cover.is_on),
            tuple(dict.fromkeys(filter(None, warnings))),
            any(self._evidence[address].silent for address in self._covers),
        )

    def _keep_own(self, address: CollectorAddress, answers: Answers) -> Iterator[str]:
        """Announce our own collector's address, because a former leader may have covered it."""
        evidence = judged(self._evidence[address], answers, "", is_covered=False)
        self._evidence[address] = evidence
        is_due = boottime_ms() >= self._announce_at
        if is_due and answers.place and answers.is_here and not answers.mistake:
            self._announce_at = boottime_ms() + ANNOUNCE_MS
            with contextlib.suppress(OSError):
                neighbours.announce(address.ip.packed, answers.place.device)
        yield answers.obstacle or evidence.doubt
        yield "" if find_tool("nft") else NO_NFT

    def _cover_if_dead(
        self, address: CollectorAddress, answers: Answers, *, leads: bool
    ) -> Iterator[str]:
        cover = self._covers.setdefault(address, Cover(address))
        lack = (
            f"{NAME}: {address.head.host} has answered without its collector's address"
            f" {address.ip}, so that address is not covered"
        )
        evidence = judged(self._evidence[address], answers, lack, is_covered=cover.is_on)
        self._evidence[address] = evidence
        if leads and evidence.allows_cover:
            cover.renew()
        else:
            cover.end()
            cover.redirect_neighbours(answers)
        yield answers.obstacle or evidence.doubt
        yield cover.trouble and f"the leader cannot cover {address.ip}: {cover.trouble}"


class CollectorCover:
    """Runs the rounds on a head node, and tells the log and the other members what changes."""

    def __init__(self, config: Callable[[], Config], driver: Driver, wire: Wire, log: Log) -> None:
        self._config, self._driver, self._wire, self._log = config, driver, wire, log
        self._voters = VoterAddresses(self._names, {})
        self.report = CoverReport()  # Any thread may read this.

    def _names(self) -> list[str]:
        listed = [address.head.name for address in self._config().collector_addresses]
        return list(dict.fromkeys([*listed, *self._driver.rules.voters])) if listed else []

    async def keep_looking_up(self) -> None:
        """Look up the members' names apart from the rounds, because a name server may be dead."""
        while True:
            await self._voters.refresh()
            await asyncio.sleep(LOOK_UP_SECONDS if self._voters.known else PAUSE_SECONDS)

    async def keep(self) -> None:
        rounds, driver = Rounds(), self._driver
        while True:
            config, machines = self._config(), self._voters.known or {}
            is_looked_up = all(one.head.name in machines for one in config.collector_addresses)
            if is_looked_up and (config.collector_addresses or self.report != CoverReport()):
                work = partial(rounds.run, config, machines, lambda: bool(driver.state.leading))
                try:
                    self._on_round(await in_a_daemon_thread("collectors", work))
                except OSError as error:
                    self._on_round(CoverReport(warnings=(f"{NAME}: {error}",)))
            await asyncio.sleep(0 if is_looked_up and self.report.is_urgent else PAUSE_SECONDS)

    def _on_round(self, new: CoverReport) -> None:
        old, self.report = self.report, new
        self._wire.tell_of_cover(tuple(str(one.ip) for one in new.covered))
        for address in (one for one in new.covered if one not in old.covered):
            self._log.info(covered_text(address))
        for address in (one for one in old.covered if one not in new.covered):
            self._log.info(f"this member no longer covers {address.ip}")
        for warning in (one for one in new.warnings if one not in old.warnings):
            self._log.warning(warning)


def covered_text(address: CollectorAddress) -> str:
    return (
        f"the leader covers {address.ip}, the address of the collector on {address.head.host}, so"
        " that HTCondor does not wait for that collector"
    )
