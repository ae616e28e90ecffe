"""The time to read a configuration as large as an HTCondor pool's. Every command reads it."""

import time
from pathlib import Path
from tempfile import TemporaryDirectory

from hadelect.config.load import load_pool
from tests.bench.table import Goal, Row, row

POOL = 2500  # The number of definitions in an ordinary pool's configuration.


def measure(rounds: int) -> list[Row]:
    """Measure processor time, on which other work on the machine has little effect."""
    with TemporaryDirectory() as directory:
        small, large = (_written(Path(directory), count) for count in (POOL, 10 * POOL))
        pairs = [(_read(small), _read(large)) for _ in range(rounds)]
    return [
        row(f"configuration of {POOL} definitions", "ms", [one for one, _ in pairs], Goal(50)),
        row("  ten times as many", "x", [ten / one for one, ten in pairs], Goal(20)),
    ]


def _written(directory: Path, count: int) -> Path:
    path = directory / f"{count}.conf"
    lines = (f"# {n}\nNAME_{n} = $(NAME_{n // 2}) and {n}\n" for n in range(count))
    path.write_text("HAD_LIST = 127.0.0.1:51450\n" + "".join(lines))
    return path


def _read(path: Path) -> float:
    """Return the milliseconds that it takes to read the file."""
    begin = time.process_time()
    load_pool(path, (), {})
    return (time.process_time() - begin) * 1000
