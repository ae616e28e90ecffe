"""The lines of the history about the jobs that a loss has harmed. `hadelect lost` reads them."""

from collections.abc import Iterator

from hadelect.core.texts.log_events import Kind, LogEvent, logged
from hadelect.schedulers.service import Fate, Loss, LostJob, Survey
from hadelect.system.clock import stamp_at
from hadelect.system.text import printable

LONGEST_TEXT = 300  # The limit for a text that a user has chosen, such as a job's name.
MOST_SURVEYED = 1_000  # At most this many jobs of one loss are written into the history.
TOO_MANY = "{count} jobs are harmed, and only the first {most} are listed"


def job_lost(job: LostJob) -> LogEvent:
    texts = _cut(user=job.user, directory=job.directory, script=job.script)
    return logged(Kind.JOB_LOST, job=job.id, **texts, **(_cut(dag=job.dag) if job.dag else {}))


def events_of(loss: Loss, survey: Survey) -> Iterator[LogEvent]:
    """Yield the summary, and then the jobs. The jobs that need somebody's action come first."""
    jobs = sorted(survey.jobs, key=lambda job: list(Fate).index(job.fate))[:MOST_SURVEYED]
    cut = TOO_MANY.format(count=len(survey.jobs), most=len(jobs)) * (len(jobs) < len(survey.jobs))
    which: dict[str, int | str] = {"began": stamp_at(loss.at), "last": loss.last}
    yield logged(
        Kind.LOSS_SURVEYED,
        **which,
        first=loss.first,
        stuck=" ".join(job.name for job in jobs if job.fate is Fate.STUCK),
        count=len(survey.commands),
        commands="\n".join(survey.commands),
        incomplete=survey.incomplete or cut,
    )
    for job in jobs:
        texts = _cut(name=job.name, state=job.state, user=job.user, directory=job.directory)
        yield logged(Kind.JOB_HARMED, **which, job=job.id, fate=job.fate.value, **texts)


def _cut(**texts: str) -> dict[str, str]:
    return {name: printable(text)[:LONGEST_TEXT] for name, text in texts.items()}
