"""A valid configuration of three members on loopback, which each test may change."""

from collections.abc import Callable
from pathlib import Path

import pytest

from hadelect.config.load import load
from hadelect.config.model import Config

type Load = Callable[..., Config]


@pytest.fixture
def valid_conf(tmp_path: Path) -> Path:
    path = tmp_path / "hadelect.conf"
    path.write_text(
        "HAD_LIST = 127.0.0.1:5001, 127.0.0.1:5002, 127.0.0.1:5003\n"
        "HAD_ARGS = -p 5001\n"
        "NEGOTIATOR = /bin/sleep\n"
        "NEGOTIATOR_ARGS = 1000\n"
        f"HAD_STATE_DIR = {tmp_path}/state\n"
    )
    return path


@pytest.fixture
def loaded(valid_conf: Path) -> Load:
    """Return a function that loads `valid_conf` in mode none, with further NAME=VALUE settings."""

    def load_with(*sets: str) -> Config:
        return load(valid_conf, ("HAD_ARBITRATION=none", *sets), {})

    return load_with
