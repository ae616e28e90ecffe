"""What HTCondor's collectors know. A negotiator asks the one beside it, and matches nothing while
that is empty: for minutes after a boot or a restart of HTCondor.

All functions block. Without condor_status nobody knows anything, and nothing is held against us.
"""

import contextlib
import shlex
from collections.abc import Mapping, Sequence
from threading import Thread

from hadelect.config.model import Address
from hadelect.schedulers.htcondor.tools import Tools

ENOUGH = 0.8  # Of the ads that the fullest collector has.
ANSWER_SECONDS = 20.0
# Not `-startd`: that lists one ad for each machine, which comes long after its slots.
KINDS = {"slots": (), "users with idle jobs": ("-submitters", "-constraint", "IdleJobs > 0")}
# The daemons that send each kind. Two collectors that are reconfigured at once block each other.
# `condor_reconfig -all -startd` would not do, because it needs those ads of the machines.
SENDERS = {"slots": "-af MyAddress", "users with idle jobs": "-submitters -af MyAddress"}

Counts = dict[str, int]  # By kind.


def lacks_ads(tools: Tools, me: Address, members: Sequence[Address]) -> str:
    """Why our collector is not full enough; "" = it is, or no other one answers."""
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
    """The members whose collectors know slots and idle jobs, if ours does not."""
    collectors = tools.collectors_of([me.host, *(member.host for member in members)])
    if _can_match(_ask(tools, collectors.pop(me.host), "-limit", "1")):
        return []
    others = [member for member in members if member.host != me.host]
    counts = _ask_all(tools, collectors, "-limit", "1")
    return [member for member in others if _can_match(counts[member.host])]


def _can_match(counts: Counts | None) -> bool:
    return counts is not None and all(counts.values())


def _ask_all(
    tools: Tools, collectors: Mapping[str, str], *options: str
) -> dict[str, Counts | None]:
    """At the same time, because a machine that is off takes long."""
    counts: dict[str, Counts | None] = dict.fromkeys(collectors)

    def ask(host: str) -> None:
        counts[host] = _ask(tools, collectors[host], *options)

    threads = [Thread(target=ask, args=(host,), daemon=True) for host in collectors]
    for thread in threads:
        with contextlib.suppress(RuntimeError):  # No thread can be had: it does not answer.
            thread.start()
    for thread in filter(Thread.is_alive, threads):
        thread.join()
    return counts


def _ask(tools: Tools, collector: str, *options: str) -> Counts | None:
    """None = it does not answer."""
    counts = {}
    for kind, selection in KINDS.items():
        words = ("condor_status", "-pool", collector, *selection, *options, "-af", "Name")
        ran = tools.run(*words, seconds=ANSWER_SECONDS)
        if ran.code != 0:
            return None
        counts[kind] = len(ran.output.splitlines())
    return counts
