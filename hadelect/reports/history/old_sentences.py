"""Recognises the event in a line of the history that an old release has written.

Releases up to 0.2.0 wrote only a sentence, and no structured event. The patterns describe the
sentences of those releases, so they never change.
"""

import re

from hadelect.core.texts.log_events import Kind

# The first pattern that matches the whole sentence is used.
PATTERNS = tuple(
    (kind, re.compile(pattern, re.DOTALL))
    for kind, pattern in (
        (Kind.RUNS, r"\w+ runs(, pid \d+)?"),
        (Kind.ENDED, r"\w+ ended: .*"),
        (Kind.STOP_FAILED, r"stop_failed: .*"),
        (Kind.RESIGNS_TO, r"stops its controllee, in favour of (?P<successor>\S+): .*"),
        (Kind.RESIGNS, r"stops its controllee: .*"),
        (Kind.STAYS, r"(?P<rival>\S+) leads term \d+, too; .*"),
        (Kind.YIELDS, r"(?P<rival>\S+) leads(,| and| term \d+[,:]) .*"),
        (Kind.FOLLOWS, r"(?P<leader>\S+) leads \(?term \d+.*"),
        (Kind.ELECTED, r"votes of [^;]*; (?P<because>.*)"),
        (Kind.LEADER_SILENT, r"no Alive from (?P<leader>\S+) for (?P<seconds>\d{1,9}\.\d) s"),
        (Kind.LEADER_UNHEARD, r"no more word of (?P<leader>\S+), which only others heard"),
        (Kind.LEADER_RESIGNED, r"(?P<leader>\S+) resigned from term \d+: .*"),
        (Kind.LEADER_DIED, r"death notice of (?P<leader>\S+), term \d+"),
        (Kind.CONFIG_AGREED, r"list \d+[^;]*; lease \S+ s; paused: (?P<paused_on>\S+) keeps .*"),
        (Kind.CONFIG_AGREED, r"list \d+[^;]*; lease .*"),
        (Kind.PAUSE_RAN_OUT, r"the pause is over and .*"),
        (Kind.HOLD_GIVEN_UP, r"\S+ is gone, others may lead again: .*"),
        (Kind.PROBE_FAILED, r"the probe of \w+ (failed|tells nothing): .*"),
        (Kind.HANGS, r"\w+ hangs: \d+ probes in a row failed .*"),
        (Kind.PROBE_PASSED, r"\w+ is well again"),
        (Kind.HOOK_FAILED, r"(?P<hook>HAD_\w+) failed[: ].*"),
        (Kind.DISK_FAILED, r"the state directory does not take writes: .*"),
        (Kind.DISK_WORKS, r"the state directory takes writes again"),
        (Kind.COPY_WELL, r"its copy of the state is well: .*"),
        (Kind.COPY_UNWELL, r"its copy of the state cannot be kept up to date: .*"),
        (Kind.COPY_UNWELL, r"the replication daemon does not answer.*"),
        (Kind.COPY_UNWELL, r"the newest state cannot be had from .*"),
        (Kind.COPY_UNWELL, r"the state is missing: .*"),
        (Kind.COPY_UNWELL, r"its state, \S+, is of a later leadership than .*"),
        (Kind.COPY_UNWELL, r"somebody writes to STATE_FILE here .*"),
        (Kind.COPY_UNWELL, r"(state \S+ is out of reach, and )?\S+ here is too old.*"),
        (Kind.STATE_NOT_READY, r"\w+ is not started, its state is not ready: .*"),
        (Kind.STATE_NOT_HANDED_OVER, r"its last state may be nowhere else; .*"),
        (Kind.RELOADED_UNCHANGED, r"reload: nothing has changed.*"),
    )
)


def event_in(sentence: str) -> tuple[Kind | None, dict[str, int | str]]:
    """Return the kind of event that a sentence of an old release describes, and the event's fields.

    Only the kinds and fields that readers of the history need are recognised. Any other sentence
    gives None and no fields.
    """
    for kind, pattern in PATTERNS:
        if match := pattern.fullmatch(sentence):
            fields = dict[str, int | str](match.groupdict())
            if "seconds" in fields:
                fields["silence_ms"] = round(float(fields.pop("seconds")) * 1000)
            return kind, fields
    return None, {}
