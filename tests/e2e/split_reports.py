"""What a member reports about a split brain, in its status and in its history."""

import json
from typing import Any

from tests.e2e.host import Host


def split_brain_note(host: Host) -> str:
    notes = (host.status() or {}).get("notes", [])
    return next((note for note in notes if note.startswith("split brain")), "")


def moves(host: Host, *options: str) -> list[dict[str, Any]]:
    words = ("history", "--moves", "--format", "json", *options)
    lines = host.cli(*words, within=120).stdout.splitlines()
    return [json.loads(line) for line in lines]
