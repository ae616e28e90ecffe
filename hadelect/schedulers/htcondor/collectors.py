"""Compares how many ads the collectors of the head nodes have.

A negotiator asks the collector beside it, and matches no job while that collector is empty. A
collector may be empty for minutes after a boot or a restart of HTCondor.

All functions block. If condor_status is missing, no collector answers, and no fault is reported.
"""

import contextlib
import shlex
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from threading import Thread

from hadelect.config.model import Address
from hadelect.schedulers.htcondor.startds import FILLING_SECONDS, start_of
from hadelect.schedulers.htcondor.tools import Tools

ENOUGH = 0.8  # For each kind of ad, a collector needs this share of what the fullest one has.
ANSWER_SECONDS = 20.0
WAITING_USERS = ("-submitters", "-constraint", "IdleJobs > 0")
FREE_SLOTS = ("-constraint", 'State == "Unclaimed" && Cpus > 0')
# A match needs one of each. The values select all ads of the same kind.
FOR_A_MATCH: dict[tuple[str, ...], tuple[str, ...]] = {
    FREE_SLOTS: (),
    WAITING_USERS: ("-submitters",),
}
# These options of condor_status select each kind of ad. The slots are not selected with `-startd`,
# because that lists one ad for each machine, which arrives long after the machine's slots.
KINDS = {"slots": (), "users with idle jobs": WAITING_USERS}
# These options list the daemons that send each kind of ad. The command that `lacks_ads` advises
# reconfigures only these daemons, because two collectors that are reconfigured at once block each
# other. `condor_reconfig -all -startd` would not work, because it needs the ad of each machine,
# which arrives late (see KINDS).
SENDERS = {"slots": "-af MyAddress", "users with idle jobs": "-submitters -af MyAddress"}

Counts = dict[str, int]  # The number of ads for each kind in KINDS.


def lacks_ads(tools: Tools, me: Address, members: Sequence[Address]) -> str:
    """Return a message if the collector of `me` is too empty for a negotiator, or "".

    The collector is too empty if it does not answer, or does not have ENOUGH of each kind of ad.
    Return "" if no other collector answers.
    """
    collectors = tools.collectors_of([me.host, *(member.host for member in members)])
    counts = _ask_all(tools, collectors)
    ours = counts.pop(me.host)
    others = {host: one for host, one in counts.items() if one is not None}
    if not others:
        return ""
    if ours is None:
        return f"the collector on {me.host} does not answer"
    for kind in KINDS:
        most, fullest = max((one[kind], host) for host, one in others.items())
        if ours[kind] < ENOUGH * most:
            pool = shlex.quote(collectors[fullest])
            return (
                f"the collector on {me.host} knows {ours[kind]} of {most} {kind}; to fill it now,"
                f" run `condor_status -pool {pool} {SENDERS[kind]} | sort -u | xargs"
                " condor_reconfig` twice"
            )
    return ""


def could_match_instead(tools: Tools, me: Address, members: Sequence[Address]) -> list[Address]:
    """Return the other head nodes whose collectors know both slots and idle jobs.

    The other collectors are asked only in these two cases. In any other case, return [].

    - The collector of `me` knows no slots.
    - The collector of `me` has just started, and knows no free slot or no user with idle jobs. The
      other collector must then know such a slot or user that is unknown here. Busy slots do not
      help, although they report to a new collector first.

    If the collector of `me` does not answer, the result is [], too: users' queries may keep it
    busy, and the negotiator then asks another collector.
    """
    collectors = tools.collectors_of([me.host, *(member.host for member in members)])
    own = collectors.pop(me.host)
    ours = _ask(tools, own, "-limit", "1")
    if ours is None or (ours["slots"] and not is_filling(tools, own)):
        return []
    missing = [ads for ads in FOR_A_MATCH if _names(tools, own, *ads, "-limit", "1") == set()]
    if not missing:
        return []
    others = [member for member in members if member.host != me.host]
    counts = _ask_all(tools, collectors, "-limit", "1")
    better = [member for member in others if _can_match(counts[member.host])]
    if not ours["slots"]:
        return better
    return [
        member
        for member in better
        if any(_lacks_one(tools, own, collectors[member.host], ads) for ads in missing)
    ]


def _lacks_one(tools: Tools, own: str, other: str, ads: tuple[str, ...]) -> bool:
    """Return whether `own` has no ad at all of a slot or user that `ads` selects in `other`.

    Different states prove nothing, because jobs come and go between two queries.
    """
    needed = _names(tools, other, *ads)
    known = _names(tools, own, *FOR_A_MATCH[ads])
    return needed is not None and known is not None and bool(needed - known)


def _names(tools: Tools, collector: str, *options: str) -> set[str] | None:
    words = ("condor_status", "-pool", collector, *options, "-af", "Name", "ScheddName")
    ran = tools.run(*words, seconds=ANSWER_SECONDS)
    return set(ran.output.splitlines()) if ran.code == 0 else None


def is_filling(tools: Tools, collector: str) -> bool:
    """Return whether this machine's collector is so new that it may still lack ads."""
    with contextlib.suppress(OSError):
        if file := tools.settings("COLLECTOR_ADDRESS_FILE")["COLLECTOR_ADDRESS_FILE"]:
            return time.time() - start_of(tools, collector, Path(file)) < FILLING_SECONDS
    return False


def _can_match(counts: Counts | None) -> bool:
    return counts is not None and all(counts.values())


def _ask_all(
    tools: Tools, collectors: Mapping[str, str], *options: str
) -> dict[str, Counts | None]:
    """Return the result of `_ask` for each host's collector.

    All collectors are asked at the same time, because a query to a machine that is off takes long.
    """
    counts: dict[str, Counts | None] = dict.fromkeys(collectors)

    def ask(host: str) -> None:
        counts[host] = _ask(tools, collectors[host], *options)

    threads = [Thread(target=ask, args=(host,), daemon=True) for host in collectors]
    for thread in threads:
        # If no thread can be started, this collector is treated as silent.
        with contextlib.suppress(RuntimeError):
            thread.start()
    for thread in filter(Thread.is_alive, threads):
        thread.join()
    return counts


def _ask(tools: Tools, collector: str, *options: str) -> Counts | None:
    """Count this collector's ads with condor_status. Return None if it does not answer."""
    counts = {}
    for kind, selection in KINDS.items():
        words = ("condor_status", "-pool", collector, *selection, *options, "-af", "Name")
        ran = tools.run(*words, seconds=ANSWER_SECONDS)
        if ran.code != 0:
            return None
        counts[kind] = len(ran.output.splitlines())
    return counts
