"""Shows this head node in `condor_status -subsystem had`, as condor_had does.

HTCondor's own condor_advertise sends the ad to all collectors at once, so a dead collector delays
only the next ad. The leader also withdraws the ad of a leader that has died. If condor_advertise is
not installed, nothing is sent.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from hadelect import __version__
from hadelect.config import values
from hadelect.config.model import Address, Config
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import SUFFIX
from hadelect.core.vocabulary import Rules
from hadelect.schedulers.machine import account_of, find_tool
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES
from hadelect.system.accounts import rights_of
from hadelect.system.commands import start_process
from hadelect.system.text import printable

UPDATE, WITHDRAW = "UPDATE_HAD_AD", "INVALIDATE_HAD_ADS"  # Commands of condor_advertise.
# condor_advertise gets this many seconds for one call. It waits 20 s for a dead collector.
LIMIT = 60.0
MISSED = 3  # A collector forgets an ad that is older than this many times HAD_UPDATE_INTERVAL.
# An active ad of this age is from a dead leader, because a leader repeats its ad much more often.
STALE_SECONDS = 120

type Value = str | int | bool | None


@frozen_struct
class AdIdentity:
    """The parts of a head node's ad that never change."""

    name: str  # A collector stores one ad for each name.
    machine: str
    address: str  # HAD's <IP:PORT>, or "" if it is unknown.
    condor_version: str


def _rights_for(config: Config) -> dict[str, Any]:
    """Return the options of `subprocess` that run condor_advertise as <X>_USER.

    That user may own the tool, and must not gain root's rights through it. Return {} if the
    scheduler is not HTCondor's, because its user then has nothing to do with the tool.
    """
    spec, argv = config.controllee, config.witnessed_argv or config.controllee.argv
    is_condor = any(Path(word).name.startswith("condor_") for word in argv[:1])
    account = account_of(spec.user) if spec.user and is_condor and os.geteuid() == 0 else None
    return rights_of(account) if account else {}


class CollectorAd:
    """The `Advertiser` for HTCondor's collectors."""

    def __init__(self) -> None:
        self._started = int(time.time())
        self._sent = 0
        self._identity: AdIdentity | None = None
        self._turn = threading.Lock()  # One ad is sent at a time.
        self._processes: set[subprocess.Popen[str]] = set()
        self._collectors: Sequence[str] = ()
        self._leads_since: float | None = None
        self._over = False

    def send(self, config: Config, rules: Rules, *, leads: bool) -> None:
        program = config.advertise and shutil.which(config.advertise)
        if not program:
            return
        with self._turn:
            if self._identity is None:
                self._identity = identity_of(config, self._run(config, [program, "-version"])[0])
            self._collectors = self._read_collectors(config, program)
            if self._over:
                return
            self._sent += 1
            running = {"DaemonStartTime": self._started, "UpdateSequenceNumber": self._sent}
            ad = had_ad(config, rules, self._identity, leads=leads) | running
            calls = [(UPDATE, text_of(ad))]
            self._leads_since = (self._leads_since or time.monotonic()) if leads else None
            if self._leads_since:
                age = min(int(time.monotonic() - self._leads_since), STALE_SECONDS)
                calls.append((WITHDRAW, earlier_leaders(self._identity.name, rules.me, age)))
            self._advertise(config, program, calls)

    def interrupt(self) -> None:
        self._over = True
        for process in self._processes.copy():
            process.kill()

    def withdraw(self, config: Config) -> None:
        program = config.advertise and shutil.which(config.advertise)
        with self._turn:
            if program and self._identity:
                self._advertise(config, program, [(WITHDRAW, withdrawal(self._identity.name))])

    def _read_collectors(self, config: Config, program: str) -> Sequence[str]:
        """Return the entries of COLLECTOR_HOST, or () if they cannot be read."""
        if tool := find_tool("condor_config_val", program):
            with contextlib.suppress(OSError):
                output, because = self._run(config, [tool, "COLLECTOR_HOST"])
                return () if because else values.entries(output.strip())
        return ()

    def _advertise(self, config: Config, program: str, calls: Sequence[tuple[str, str]]) -> None:
        """Send each command with its ad to all collectors. Raises OSError."""
        failures: list[str] = []

        def tell(*pool: str) -> None:
            try:
                for command, ad in calls:
                    if because := self._run(config, [program, command, *pool], ad)[1]:
                        failures.append(because)
                        return
            except (OSError, ValueError) as error:
                failures.append(str(error))

        # Without -pool, condor_advertise tells one collector after the other. The threads of an
        # executor would delay HAD's exit.
        pools = [["-pool", one] for one in self._collectors] or [[]]
        threads = [threading.Thread(target=tell, args=pool, daemon=True) for pool in pools]
        try:
            for thread in threads:
                thread.start()
        except RuntimeError as error:
            failures.append(str(error))
        for thread in filter(threading.Thread.is_alive, threads):
            thread.join()
        if because := min(failures, default=""):
            raise OSError(f"condor_advertise: not all collectors know of this member: {because}")

    def _run(self, config: Config, argv: list[str], ad: str = "") -> tuple[str, str]:
        """Run a tool with `ad` as its input. Return its output, and why it failed or ""."""
        environment = {**os.environ, **dict(config.controllee.environment)}
        with start_process(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={k: v for k, v in environment.items() if k not in NOT_FOR_CONTROLLEES},
            text=True,
            errors="replace",
            **_rights_for(config),
        ) as process:
            self._processes.add(process)
            try:
                output, because = process.communicate(ad, LIMIT)
            except subprocess.TimeoutExpired:
                process.kill()
                return "", f"it did not finish within {LIMIT:g} s"
            finally:
                self._processes.discard(process)
        last = printable(because.strip().rpartition("\n")[2][:200])
        return output, (last or f"exit code {process.returncode}") if process.returncode else ""


# --- The content of the ad ---


def identity_of(config: Config, version: str) -> AdIdentity:
    """Return the name, machine and address for this head node's ad. This resolves host names.

    `version` is the output of `condor_advertise -version`.
    """
    me = config.me
    machine = socket.getfqdn(me.host)
    alone = sum(entry.host == me.host for entry in config.voters) == 1
    name = f"had{SUFFIX}@{machine}" if alone else f"had{SUFFIX}-{me.port}@{machine}"
    return AdIdentity(name, machine, sinful(me), version.partition("\n")[0])


def sinful(entry: Address) -> str:
    """Return the entry as `<IP:PORT>`, HTCondor's "sinful string", or "" if it does not resolve."""
    try:
        found = socket.getaddrinfo(entry.host, entry.port, type=socket.SOCK_STREAM)
    except OSError:
        return ""
    ip = str(found[0][4][0])
    return f"<[{ip}]:{entry.port}>" if ":" in ip else f"<{ip}:{entry.port}>"


def had_ad(config: Config, rules: Rules, identity: AdIdentity, *, leads: bool) -> dict[str, Value]:
    """Return the attributes that condor_had sends, plus HadelectVersion and ClassAdLifetime."""
    members = rules.identity.members
    return {
        "MyType": "HAD",
        "Name": identity.name,
        "Machine": identity.machine,
        "MyAddress": identity.address,
        "HadIsActive": leads,
        "HadControlleeName": rules.identity.controllee,
        "HadList": ",".join(members),
        "HadIndex": members.index(rules.me) if rules.me in members else None,
        "HadSelfID": rules.priority(rules.me),
        "CondorVersion": identity.condor_version,
        "HadelectVersion": __version__,
        "ClassAdLifetime": int(MISSED * config.log.update_interval),
    }


def withdrawal(name: str) -> str:
    """Return the query that makes a collector remove the ad with this name."""
    query = text_of({"MyType": "Query", "TargetType": "HAD", "Name": name})
    return f"{query}Requirements = TARGET.Name == {_literal(name)}\n"


def earlier_leaders(name: str, member: str, age: int) -> str:
    """Return the query that removes the active ads of the other members of this pool.

    An ad stays if it is younger than `age` seconds, so that a split brain shows two leaders.
    """
    conditions = (
        "HadIsActive =?= true",
        "HadelectVersion =!= undefined",
        f"Name != {_literal(name)}",
        f"stringListMember({_literal(member)}, HadList)",
        f"LastHeardFrom <= time() - {age}",
    )
    query = text_of({"MyType": "Query", "TargetType": "HAD"})
    return f"{query}Requirements = {' && '.join(conditions)}\n"


def text_of(ad: Mapping[str, Value]) -> str:
    return "".join(
        f"{name} = {_literal(value)}\n" for name, value in ad.items() if value not in ("", None)
    )


def _literal(value: Value) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int):
        return str(value)
    return '"' + printable(value or "").replace('"', '\\"') + '"'
