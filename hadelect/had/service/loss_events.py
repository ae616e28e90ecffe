"""The lines of the history about the jobs that a loss has harmed. `hadelect lost` reads them."""

import time
from collections.abc import Iterator

from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.schedulers.service import Fate, Loss, LostJob, StartPlan, Survey
from hadelect.system.clock import stamp_at
from hadelect.system.text import printable

LONGEST_TEXT = 300  # The limit for a text that a user has chosen, such as a job's name.
MOST_SURVEYED = 1_000  # At most this many jobs of one loss are written into the history.
TOO_MANY = "{count} jobs are harmed, and only the first {most} are listed"
# A file's content may be older than the file's time, and the users' clocks may differ from ours.
MARGIN_SECONDS = 60


def repeat_since(plan: StartPlan) -> str:
    """Return the time from which the users' commands may be lost, or "" if that is unknown."""
    return stamp_at(int(min(plan.saved_at, time.time())) - MARGIN_SECONDS) if plan.saved_at else ""


def job_lost(job: LostJob) -> LogEvent:
    texts = _cut(user=job.user, directory=job.directory, script=job.script)
    return logged(Kind.JOB_LOST, job=job.id, **texts, **(_cut(dag=job.dag) if job.dag else {}))


def events_of(loss: Loss, survey: Survey) -> Iterator[LogEvent]:
    """Yield the summary, and then the jobs. The jobs that need somebody's action come first."""
    jobs = sorted(survey.jobs, key=lambda job: list(Fate).index(job.fate))[:MOST_SURVEYED]
    cut = TOO_MANY.format(count=len(survey.jobs), most=len(jobs)) * (len(jobs) < len(survey.jobs))
    yield logged(
        Kind.LOSS_SURVEYED,
        **_which(loss),
        first=loss.first,
        stuck=" ".join(job.name for job in jobs if job.fate is Fate.STUCK),
        count=len(survey.commands),
        commands="\n".join(survey.commands),
        incomplete=survey.incomplete or cut,
    )
    yield from (job_harmed(loss, job) for job in jobs)


def job_harmed(loss: Loss, job: LostJob) -> LogEvent:
    name = job.name or str(job.id)
    texts = _cut(name=name, state=job.state, user=job.user, directory=job.directory)
    return logged(Kind.JOB_HARMED, **_which(loss), job=job.id, fate=job.fate.value, **texts)


def _which(loss: Loss) -> dict[str, int | str]:
    return {"began": stamp_at(loss.at), "last": loss.last}


def _cut(**texts: str) -> dict[str, str]:
    return {name: printable(text)[:LONGEST_TEXT] for name, text in texts.items()}
