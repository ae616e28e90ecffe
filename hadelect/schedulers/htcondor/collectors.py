"""What HTCondor's collectors know. A negotiator asks the one beside it, and matches nothing while
that is empty: for minutes after a boot or a restart of HTCondor.

All functions block. Without condor_status nobody knows anything, and nothing is held against us.
"""

import contextlib
import shutil
import subprocess
from collections.abc import Sequence
from threading import Thread

from hadelect.config.model import Address

ENOUGH = 0.8  # Of the ads that the fullest collector has.
ANSWER_SECONDS = 20.0
# Not `-startd`: that lists one ad for each machine, which comes long after its slots.
KINDS = {"slots": (), "users with idle jobs": ("-submitters", "-constraint", "IdleJobs > 0")}

Counts = dict[str, int]  # By kind.


def lacks_ads(me: Address, members: Sequence[Address]) -> str:
    """Why our collector is not full enough; "" = it is, or no other one answers."""
    counts = _ask_all(list({me.host, *(member.host for member in members)}))
    ours = counts.pop(me.host)
    others = [one for one in counts.values() if one is not None]
    if not others:
        return ""
    if ours is None:
        return f"the collector on {me.host} does not answer"
    for kind in KINDS:
        most = max(one[kind] for one in others)
        if ours[kind] < ENOUGH * most:
            return f"the collector on {me.host} knows {ours[kind]} of {most} {kind}"
    return ""


def could_match_instead(me: Address, members: Sequence[Address]) -> list[Address]:
    """The members whose collectors know slots and idle jobs, if ours does not."""
    if _can_match(_ask(me.host, "-limit", "1")):
        return []
    others = [member for member in members if member.host != me.host]
    counts = _ask_all([member.host for member in others], "-limit", "1")
    return [member for member in others if _can_match(counts[member.host])]


def _can_match(counts: Counts | None) -> bool:
    return counts is not None and all(counts.values())


def _ask_all(hosts: Sequence[str], *options: str) -> dict[str, Counts | None]:
    """At the same time, because a machine that is off takes long."""
    counts: dict[str, Counts | None] = dict.fromkeys(hosts)

    def ask(host: str) -> None:
        counts[host] = _ask(host, *options)

    threads = [Thread(target=ask, args=(host,), daemon=True) for host in hosts]
    for thread in threads:
        with contextlib.suppress(RuntimeError):  # No thread can be had: it does not answer.
            thread.start()
    for thread in filter(Thread.is_alive, threads):
        thread.join()
    return counts


def _ask(host: str, *options: str) -> Counts | None:
    """None = it does not answer."""
    program, counts = shutil.which("condor_status"), {}
    if program is None:
        return None
    for kind, selection in KINDS.items():
        try:
            names = subprocess.run(
                [program, "-pool", host, *selection, *options, "-af", "Name"],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=ANSWER_SECONDS,
                check=True,
            ).stdout
        except (OSError, subprocess.SubprocessError):
            return None
        counts[kind] = len(names.splitlines())
    return counts
