"""Compares the ads of the head nodes' collectors.

A negotiator asks the collector beside it. No job starts while that collector is empty, as for
minutes after a boot. No job starts on a slot whose ad is outdated either, as after a split network,
because the startd refuses the old claim id.

All functions block. If condor_status is missing, no collector answers, and no fault is reported.
"""

import contextlib
import operator
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Thread

from hadelect.config.model import Address
from hadelect.schedulers.htcondor.startds import AWAKE_SLOTS, FILLING_SECONDS, IS_AWAKE, start_of
from hadelect.schedulers.htcondor.tools import Tools

ENOUGH = 0.8  # A collector needs this share of another collector's ads.
ANSWER_SECONDS = 20.0
ARRIVAL_SECONDS = 1.0  # An update may reach one collector this much later than another.
IS_FREE, IS_WAITING = 'State == "Unclaimed" && Cpus > 0', "IdleJobs > 0"
WAITING_USERS = ("-submitters", "-constraint", IS_WAITING)
FREE_SLOTS = ("-constraint", IS_FREE)
# A match needs one of each. The values select all ads of the same kind.
FOR_A_MATCH: dict[tuple[str, ...], tuple[str, ...]] = {
    FREE_SLOTS: (),
    WAITING_USERS: ("-submitters",),
}
# These options of condor_status select each kind of ad. The slots are not selected with `-startd`,
# because that lists one ad for each machine, which arrives long after the machine's slots.
SLOTS, USERS = (), ("-submitters",)
# Dynamic slots come and go, and one that has ended may stay in a collector for 15 minutes.
LASTING_SLOTS = ("-constraint", "DynamicSlot =!= true")
# A slot gets a new claim id when it changes its state, or when a dynamic slot is split off.
OFFER = 'strcat(EnteredCurrentState ?: 0, ":", Cpus ?: 0)'
# A split changes both values. The first is set seconds late, and the second counts all of a node's
# slots, so neither is evidence alone. A user's ad has none of these values.
SPLITS = ("NumDynamicSlotsTime", "ClaimRequests")
# A daemon numbers the updates of each ad, and sends the same number to all collectors.
UPDATE = ("DaemonStartTime", "UpdateSequenceNumber")
AD_COLUMNS = (IS_AWAKE, OFFER, *SPLITS, *UPDATE, "Name", "ScheddName")


@dataclass(frozen=True, slots=True)
class Ad:
    update: tuple[int, int]  # The daemon's start, and the number of its update.
    can_match: bool  # The slot is free, or the user has idle jobs.
    is_awake: bool
    offer: str
    splits: tuple[str, str]

    def is_as_good_as(self, other: Ad) -> bool:
        """Return False only on evidence that a job would start with `other`, but not with this ad.

        An older ad is no such evidence, because a tree of collectors passes on only the changes.
        """
        is_same_offer = (self.update[0], self.offer) == (other.update[0], other.offer)
        was_split = all(map(operator.ne, self.splits, other.splits, strict=True))
        is_alike = self.can_match and is_same_offer and not was_split
        return is_alike or not self.is_awake or self.update >= other.update


@dataclass(frozen=True, slots=True)
class Ads:
    """What one collector knows, by name."""

    slots: dict[str, Ad]
    users: dict[str, Ad]


def lacks_ads(tools: Tools, me: Address, members: Sequence[Address]) -> str | None:
    """Return a message if the collector of `me` knows too little for a negotiator, or "".

    Return None if only our collector answers. The others are asked first, so a pool that changes
    meanwhile cannot make our collector look outdated.
    """
    collectors = tools.collectors_of([me.host, *(member.host for member in members)])
    own = collectors.pop(me.host)
    answers = _ask_all(partial(_ads_of, tools), collectors)
    others = {collectors[host]: ads for host, ads in answers.items() if ads is not None}

    def compare() -> str:
        if (ours := _ads_of(tools, own)) is None:
            return "does not answer"
        found = (_shortfall(ours, theirs, pool) for pool, theirs in others.items())
        return next(filter(None, found), "")

    if not others:
        return None if collectors and not compare() else ""
    if not compare():
        return ""
    for pool, theirs in others.items():
        for name in _left_behind(tools, pool):
            theirs.users.pop(name, None)
    time.sleep(ARRIVAL_SECONDS)
    return (because := compare()) and f"the collector on {me.host} {because}"


def _shortfall(ours: Ads, theirs: Ads, pool: str) -> str:
    """Say what we lack of the ads that the collector `pool` has, and how to get it, or return "".

    The advised command reconfigures only the senders of these ads, because two collectors that are
    reconfigured at once block each other. `condor_reconfig -all -startd` would not work, because it
    needs the ad of each machine, which arrives late.
    """
    awake = {name: ad for name, ad in theirs.slots.items() if ad.is_awake}
    # A negotiator also needs the busy slots, to count what each user has.
    for verb, kind, senders, (count, total) in (
        ("knows", "slots", AWAKE_SLOTS, (len(awake.keys() & ours.slots.keys()), len(awake))),
        ("is up to date for", "free slots", AWAKE_SLOTS, _usable(ours.slots, awake)),
        ("is up to date for", "users with idle jobs", USERS, _usable(ours.users, theirs.users)),
    ):
        if count < ENOUGH * total:
            listing = shlex.join(["condor_status", "-pool", pool, *senders, "-af", "MyAddress"])
            return (
                f"{verb} {count} of {total} {kind}; to fill it now, run `{listing} | sort -u |"
                " xargs condor_reconfig` twice"
            )
    return ""


def _usable(ours: Mapping[str, Ad], theirs: Mapping[str, Ad]) -> tuple[int, int]:
    """Count the ads with which the other collector could match, and our equals of these ads."""
    needed = {name: ad for name, ad in theirs.items() if ad.can_match}
    usable = [name in ours and ours[name].is_as_good_as(ad) for name, ad in needed.items()]
    return sum(usable), len(usable)


def _ads_of(tools: Tools, collector: str) -> Ads | None:
    """Return None if the collector does not answer."""
    slots = _listed(tools, collector, *LASTING_SLOTS, "-af", IS_FREE)
    users = None if slots is None else _listed(tools, collector, *USERS, "-af", IS_WAITING)
    return None if slots is None or users is None else Ads(slots, users)


def _left_behind(tools: Tools, collector: str) -> set[str]:
    """Return the users whose ads are from an earlier run of their schedd.

    A killed schedd withdraws no ad, and the next one replaces only those of users with jobs. The
    other ads stay for 15 minutes, although they get no match and never reach another collector.
    """
    schedds = _listed(tools, collector, "-schedd", "-af", "true") or {}
    starts = {name.split()[0]: ad.update[0] for name, ad in schedds.items()}
    users = _listed(tools, collector, *USERS, "-af", IS_WAITING) or {}
    return {
        name for name, ad in users.items() if 0 < ad.update[0] < starts.get(name.split()[-1], 0)
    }


def _listed(tools: Tools, collector: str, *options: str) -> dict[str, Ad] | None:
    """Return the newest ad of each name. A schedd that has changed its address may have two."""
    words = ("condor_status", "-pool", collector, *options, *AD_COLUMNS)
    ran = tools.run(*words, seconds=ANSWER_SECONDS)
    rows = (row for line in ran.output.splitlines() if len(row := line.split(maxsplit=7)) == 8)
    ads = []
    for matches, awake, offer, split_at, claims, start, number, name in rows:
        update, splits = (_number(start), _number(number)), (split_at, claims)
        ads.append((name, Ad(update, matches == "true", awake == "true", offer, splits)))
    return dict(sorted(ads, key=lambda named: named[1].update)) if ran.code == 0 else None


def _number(text: str) -> int:
    """Return 0 for "undefined". An ad that a script has sent has no number."""
    return int(text) if text.isdecimal() else 0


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
    slot = _names(tools, own, *SLOTS, "-limit", "1")
    if slot is None or (slot and not is_filling(tools, own)):
        return []
    missing = [ads for ads in FOR_A_MATCH if _names(tools, own, *ads, "-limit", "1") == set()]
    if not missing:
        return []
    others = [member for member in members if member.host != me.host]
    can_match = _ask_all(partial(_can_match, tools), collectors)
    better = [member for member in others if can_match.get(member.host)]
    if not slot:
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
    if needed is None or known is None:
        return False
    return bool(needed - known - _left_behind(tools, other))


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


def _can_match(tools: Tools, collector: str) -> bool:
    return all(_names(tools, collector, *ads, "-limit", "1") for ads in (SLOTS, WAITING_USERS))


def _ask_all[T](ask: Callable[[str], T], collectors: Mapping[str, str]) -> dict[str, T]:
    """Return the answer of each host's collector, in the order of `collectors`.

    All collectors are asked at the same time, because a query to a machine that is off takes long.
    """
    answers: dict[str, T] = {}

    def store(host: str) -> None:
        answers[host] = ask(collectors[host])

    threads = [Thread(target=store, args=(host,), daemon=True) for host in collectors]
    for thread in threads:
        # If no thread can be started, this collector is left out.
        with contextlib.suppress(RuntimeError):
            thread.start()
    for thread in filter(Thread.is_alive, threads):
        thread.join()
    return {host: answers[host] for host in collectors if host in answers}
