"""Removes the output of the site's programs from the texts of releases up to 0.8.0.

Such output may contain passwords, so it goes only to the log. Those releases also quoted it in the
reason for a failure. Their reasons still reach us from stored files, and from members that are not
upgraded yet. The patterns describe those releases, so they never change.
"""

import re

# Nothing marks the end of a quotation, so the rest of the text is removed with it.
QUOTED = re.compile(
    r"; stderr: .*"
    r"|((?:START|STOP|KILL|STATUS) (?:did not end within \S+ s|ended (?:by signal|with exit code)"
    r" \d+)) \(.*"
    r"|(REPLICATION_SNAPSHOT_COMMAND \(.*?\) exited with -?\d+): .*",
    re.DOTALL,
)


def quotes_output(text: str) -> bool:
    return QUOTED.search(text) is not None


def without_output(text: str) -> str:
    return QUOTED.sub(r"\1\2", text)


def without_any_output(document: object) -> object:
    """Return a parsed JSON document with `without_output` applied to all its texts."""
    match document:
        case str():
            return without_output(document)
        case dict():
            return {key: without_any_output(value) for key, value in document.items()}
        case list() | tuple():
            return list(map(without_any_output, document))
    return document
