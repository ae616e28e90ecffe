"""When each member last passed `hadelect drill`. Every member keeps the times of all.

It is only a record for people: a file that cannot be read counts as "never".
"""

import json
from collections.abc import Mapping
from pathlib import Path

from hadelect.runtime.threads import in_a_daemon_thread

FILE = "drill.json"  # In HAD_STATE_DIR.
FORMAT = 1
LATEST = 253_402_300_799  # The end of the year 9999.


class Proofs:
    def __init__(self, state_dir: Path) -> None:
        """This reads the file."""
        self._path = state_dir / FILE
        self.times = _read(self._path)  # By member; seconds since 1970. Any thread may read it.

    async def add(self, times: Mapping[str, int]) -> str:
        """Returns why they could not be written; "" = they are."""
        if not times:
            return ""
        self.times = {**self.times, **_valid(times)}
        try:
            await in_a_daemon_thread("drill", self._write)
        except OSError as error:
            return f"{self._path} cannot be written: {error.strerror or error}"
        return ""

    def _write(self) -> None:
        new = self._path.with_suffix(".new")
        new.write_text(json.dumps({"format": FORMAT, "proved_at": self.times}))
        new.replace(self._path)


def _read(path: Path) -> dict[str, int]:
    try:
        found = json.loads(path.read_bytes())
        return _valid(found["proved_at"]) if found["format"] == FORMAT else {}
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return {}


def _valid(times: Mapping[str, int]) -> dict[str, int]:
    return {name: int(at) for name, at in times.items() if 0 < at <= LATEST}
