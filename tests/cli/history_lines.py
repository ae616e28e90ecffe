"""Lines of a history, and the file in which the commands look for them."""

import json
from pathlib import Path

from tests.cli.stand_in_members import StandInPool

VOTES = "votes of cm1:1, cm2:1"


def history_line(time: str, member: str = "cm1:1", **more: object) -> str:
    plain = {
        "time": f"2026-01-01T{time}.000Z",
        "member": member,
        "term": 64,
        "role": "LEADER",
        "was": "ELECTION",
        "cause": "notice",
        "because": VOTES,
        "operator": None,
    }
    return json.dumps({**plain, **more}) + "\n"


def history_file(pool: StandInPool) -> Path:
    return pool.config.parent / "history"
