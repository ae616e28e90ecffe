"""Puts the members' histories together into one record for each loss, as `lost` prints it in JSON.

Several members may report the same job, at different times and with different details. Some jobs
are found in the state's files. Others come from a survey, in which the leader asks the running
scheduler and its accounting what became of the jobs (had/service/after_loss.py).

The "void" ids of a loss are one range of job ids, which contains the ids of the lost jobs and the
ids that hadelect has skipped.
"""

import time
from collections.abc import Iterable, Mapping
from typing import Any

from hadelect.core.texts.log_events import Kind
from hadelect.reports.history.milestones import event_of
from hadelect.reports.history.private_lines import Entry
from hadelect.schedulers.service import Fate
from hadelect.state_dir.ledger import MENTIONED_SECONDS
from hadelect.system.clock import seconds_of, stamp_at

type Loss = dict[str, Any]
type Job = dict[str, Any]
type Fields = Mapping[str, Any]
LOSSES = (Kind.IDS_VOID, Kind.LOSS_UNKNOWN)
KINDS = (*LOSSES, Kind.JOB_LOST, Kind.JOB_HARMED, Kind.LOSS_SURVEYED, Kind.SERVES)
# For each fate of a job, the key under which a Loss lists such jobs.
LISTS = {fate.value: "jobs" if fate is Fate.LOST else fate.value for fate in Fate}
DETAILS = ("user", "directory", "script", "state", "dag")
NOT_ACCOUNTED = "the accounting lacks some of these jobs, so it has missed the last records"
NOT_SURVEYED = "hadelect knows only the jobs that it has found in the state or in a saved copy"
NOT_RECORDED = "the loss itself is not in the histories that were read, so its time may be earlier"
SAME_LOSS_SECONDS = 3600  # A job that is found later does not belong to a loss without void ids.


def losses_in(entries: Iterable[Entry]) -> list[Loss]:
    """Return one record for each start of the scheduler that came after a loss."""
    losses: list[Loss] = []
    for entry in entries:
        kind, fields = event_of(entry)
        if kind in LOSSES:
            for earlier in losses:
                _bring_back(earlier, fields.get("first"))
            losses.append(_new_loss(entry, fields))
        elif kind is Kind.SERVES:
            for loss in losses:
                _end_survey(loss)
        elif kind is Kind.JOB_LOST:
            _add_found(_loss_of_job(losses, entry, fields), _job(entry, fields))
        elif kind is Kind.LOSS_SURVEYED:
            _add_summary(_loss_of_survey(losses, entry, fields), fields)
        elif kind is Kind.JOB_HARMED and (key := LISTS.get(str(fields.get("fate")))):
            _add_surveyed(_loss_of_survey(losses, entry, fields), key, _job(entry, fields))
    losses = _with_strays_filed(losses)
    return sorted(map(_as_of_now, losses), key=lambda loss: str(loss["time"]))


def _loss_of_job(losses: list[Loss], entry: Entry, fields: Fields) -> Loss:
    """Return the loss of a job that was found in the state's files, and add that loss if it is new.

    The job is a stray if its loss is recorded only on a member whose history was not read.
    """
    void = [loss for loss in losses if _is_void(fields.get("job"), loss)]
    own = [loss for loss in losses if loss["member"] == entry["member"]][-1:]
    recently = stamp_at((seconds_of(entry["time"]) or 0.0) - SAME_LOSS_SECONDS)
    own = [loss for loss in own if loss["first_void_id"] is None and loss["time"] >= recently]
    if not (void or own):
        losses.append(_new_loss(entry, {}) | {"incomplete": NOT_RECORDED, "is_recorded": False})
    return (void or own or losses)[-1]


def _loss_of_survey(losses: list[Loss], entry: Entry, fields: Fields) -> Loss:
    """The loss itself may be recorded only on a member whose history was not read."""
    if known := _ending_with(losses, fields):
        return known[0]
    losses.append(_new_loss(entry, fields) | {"is_from_survey": True, "is_recorded": False})
    return losses[-1]


def _with_strays_filed(losses: list[Loss]) -> list[Loss]:
    """Move each stray job to the loss with its id, if a later line has named such a loss."""
    for stray in [loss for loss in losses if _has_strays(loss)]:
        jobs, stray["jobs"] = stray["jobs"], []
        for job in jobs:
            _add_found(next((one for one in losses if _is_void(job["id"], one)), stray), job)
    return [loss for loss in losses if loss["jobs"] or not _has_strays(loss)]


def _has_strays(loss: Loss) -> bool:
    return not (loss["is_recorded"] or "is_from_survey" in loss)


def _new_loss(entry: Entry, fields: Fields) -> Loss:
    return {
        "time": fields.get("began") or entry["time"],
        "member": entry["member"],
        "first_void_id": fields.get("first") or None,
        "last_void_id": fields.get("last") or None,
        **{key: [] for key in LISTS.values()},
        "repeat_since": fields.get("since") or None,
        "commands": [],
        "advice": fields.get("advice") or None,
        "incomplete": NOT_SURVEYED,
        "is_recorded": True,
    }


def _job(entry: Entry, fields: Fields) -> Job:
    number, known = fields.get("job"), {key: fields.get(key) or None for key in DETAILS}
    return {
        "id": number,
        "name": fields.get("name") or str(number),
        **known,
        "member": entry["member"],
    }


def _ending_with(losses: list[Loss], fields: Fields) -> list[Loss]:
    """Return a list with the loss that the survey in `fields` is about, or an empty list.

    The loss is found by its last void id, because a restore may change its first void id. A loss's
    own line is written a little after `began`. A loss that is known only from a survey has exactly
    that time.
    """
    last, began = fields.get("last") or None, str(fields.get("began"))
    later = (one for one in losses if one["last_void_id"] == last and one["time"] >= began)
    return [one for one in later if one["time"] == began or "is_from_survey" not in one][:1]


def _add_summary(loss: Loss, fields: Fields) -> None:
    loss["first_void_id"] = loss["first_void_id"] or fields.get("first") or None
    loss["commands"] = str(fields.get("commands", "")).splitlines()
    loss["still_stuck"] = set(str(fields.get("stuck", "")).split())
    loss["incomplete"] = None if loss.get("was_complete") else fields.get("incomplete") or None


def _end_survey(loss: Loss) -> None:
    """Forget the repair commands and the stuck jobs, which no leader keeps up to date any more.

    If the survey was complete, a later survey does not make the loss incomplete again.
    """
    loss |= {"commands": [], "still_stuck": (), "was_complete": not loss["incomplete"]}


def _add_found(loss: Loss, job: Job) -> None:
    """Add a job that was found in the state's files. If it is listed already, only add details."""
    same = [one for one in (*loss["jobs"], *loss["finished"]) if one["id"] == job["id"]]
    for known in same:
        _complete(known, job)
    if not same:
        loss["jobs"].append(job)


def _add_surveyed(loss: Loss, key: str, job: Job) -> None:
    """Add a job from a survey, unless an earlier survey has reported it.

    The first survey wins, because an administrator may repair the accounting's records later.
    """
    is_gone = key in {"jobs", "finished"}
    rivals = (*loss["jobs"], *loss["finished"]) if is_gone else loss[key]
    same_id = [one for one in rivals if one["id"] == job["id"]]
    if any(one["state"] and one["name"] == job["name"] for one in same_id):
        return
    for known in same_id if is_gone else ():
        if not known["state"]:
            loss["jobs"].remove(known)
        if known["script"]:
            job |= {"script": known["script"], "member": known["member"]}
    loss[key].append(job)


def _complete(known: Job, found: Job) -> None:
    if found["script"] and not known["script"]:
        known["member"] = found["member"]
    known |= {key: known[key] or found[key] for key in DETAILS}


def _as_of_now(loss: Loss) -> Loss:
    if loss["time"] < stamp_at(time.time() - MENTIONED_SECONDS):
        _end_survey(loss)
        loss["advice"] = None
    certain = {job["name"] for job in loss["ran_twice"]}
    loss["may_run_twice"] = [job for job in loss["may_run_twice"] if job["name"] not in certain]
    still_stuck = loss.pop("still_stuck", ())
    loss.pop("was_complete", None)
    loss.pop("is_from_survey", None)
    if not all(job["state"] for job in loss["jobs"]):
        loss["incomplete"] = loss["incomplete"] or NOT_ACCOUNTED
    return {**loss, "stuck": [job for job in loss["stuck"] if job["name"] in still_stuck]}


def _is_void(job: object, loss: Loss) -> bool:
    first, last = loss["first_void_id"], loss["last_void_id"]
    return (
        isinstance(job, int)
        and isinstance(first, int)
        and isinstance(last, int)
        and first <= job <= last
    )


def _bring_back(loss: Loss, first_void: object) -> None:
    """Take the ids below `first_void` out of `loss`, if a restore has brought their jobs back."""
    first, last = loss["first_void_id"], loss["last_void_id"]
    is_known = isinstance(first, int) and isinstance(last, int)
    if is_known and isinstance(first_void, int) and first < first_void <= last:
        loss["first_void_id"] = first_void
        loss["jobs"] = [job for job in loss["jobs"] if job["id"] not in range(first, first_void)]
