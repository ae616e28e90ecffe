"""The mode and the lease of a file that leaves them out."""

import re
from pathlib import Path

import pytest

from hadelect.config.errors import ConfigError
from hadelect.config.load import load, load_lease
from hadelect.core.effects import Record
from hadelect.core.vocabulary import NO_MODE, PoolConfig, PoolSettings
from hadelect.state_dir.record_codec import Memory, Voters, encode
from hadelect.supervisor import double_slot_file

NAMES = tuple(f"127.0.0.1:{port}" for port in range(5001, 5005))
OWN = "HAD_CONTROLLEE = OWN\nOWN = /bin/sleep\n"
NEGOTIATOR = "NEGOTIATOR = $(HAD_STATE_DIR)/condor_negotiator\n"
STATE = "STATE_FILE = /srv/queue\n"


class Pool:
    def __init__(self, home: Path) -> None:
        self.home, self.conf = home, home / "hadelect.conf"
        (home / "condor_negotiator").symlink_to("/bin/sleep")

    def write(self, heads: int, witnesses: int, lines: str) -> None:
        self.conf.write_text(
            f"HAD_LIST = {', '.join(NAMES[:heads])}\n"
            f"HAD_WITNESS_LIST = {', '.join(NAMES[heads : heads + witnesses])}\n"
            f"HAD_STATE_DIR = {self.home}\n{lines}"
        )

    def has_run(self, mode: str, agreed_ms: int = 3000, file_ms: int = 3000) -> None:
        agreed = PoolConfig(64, 1, PoolSettings(NAMES[:2], (), (0, 1), agreed_ms))
        record = Record(mode=mode, file_lease_ms=file_ms, config=agreed)
        content = encode(Memory(Voters(NAMES[:2]), "boot", record))
        double_slot_file.create(str(self.home / "election.record"), content)

    def load(self, member: int = 0):
        return load(self.conf, (), {}, member=NAMES[member])

    def refusal(self) -> str:
        with pytest.raises(ConfigError) as error:
            self.load()
        assert not error.value.passing
        (problem,) = error.value.problems
        return problem

    def add_advised_line(self) -> None:
        (line,) = re.findall("`(.*?)`", self.refusal())
        self.conf.write_text(f"{self.conf.read_text()}{line}\n")


@pytest.fixture
def pool(tmp_path: Path) -> Pool:
    return Pool(tmp_path)


@pytest.mark.parametrize(
    ("heads", "witnesses", "lines", "mode"),
    [
        (3, 0, OWN, "majority"),
        (2, 1, NEGOTIATOR, "majority"),
        (3, 0, f"{OWN}HAD_ARBITRATON = none", "majority"),
        (3, 0, f"{OWN}HAD_ARBITRATION =", "majority"),
        (2, 0, f"{OWN}HAD_LOCK_FILE = /srv/lock", "lock"),
        (2, 0, NEGOTIATOR, "none"),
        (1, 0, OWN, "none"),
        (1, 1, OWN, "none"),
        (3, 0, f"{OWN}HAD_ARBITRATION = none", "none"),
    ],
)
def test_a_new_pool_gets_the_safest_mode(pool: Pool, heads, witnesses, lines, mode) -> None:
    pool.write(heads, witnesses, lines)
    assert {pool.load(one).arbitration for one in range(heads + witnesses)} == {mode}


@pytest.mark.parametrize("lines", [OWN, OWN + STATE, "NEGOTIATOR = /bin/sleep\n"])
def test_two_head_nodes_with_another_program_are_told_three_ways(pool: Pool, lines: str) -> None:
    pool.write(2, 0, lines)
    assert re.search("HAD_WITNESS_LIST.*HAD_LOCK_FILE.*`HAD_ARBITRATION = none`", pool.refusal())
    pool.add_advised_line()
    assert pool.load().arbitration == "none"


@pytest.mark.parametrize(
    ("before", "heads", "lines"),
    [
        ("none", 3, NEGOTIATOR),
        ("none", 2, OWN),
        ("none", 2, f"{OWN}HAD_LOCK_FILE = /srv/lock\n"),
        (
            "none",
            3,
            "".join(f"NEGOTIATOR_{one} = /bin/true\n" for one in ("START", "STOP", "STATUS")),
        ),
        ("majority", 2, NEGOTIATOR),
    ],
)
def test_a_default_never_changes_the_mode_of_a_pool_that_has_run(
    pool, before, heads, lines
) -> None:
    pool.write(heads, 0, lines)
    pool.has_run(before)
    pool.add_advised_line()
    assert pool.load().arbitration == before


@pytest.mark.parametrize("before", ["majority", NO_MODE, ""])
def test_a_record_without_another_mode_demands_no_line(pool: Pool, before: str) -> None:
    pool.write(3, 0, OWN)
    pool.has_run(before)
    assert pool.load().arbitration == "majority"


@pytest.mark.parametrize(
    ("lines", "lease"),
    [
        (OWN + STATE, 12),
        ("HAD_CONTROLLEE = SLURMCTLD\nSLURMCTLD = /bin/sleep", 12),
        ("HAD_CONTROLLEE = SCHEDD\nSCHEDD = /bin/sleep", 12),
        (OWN, 3),
        (NEGOTIATOR + STATE, 3),
        (f"{OWN}{STATE}HAD_PRESET = fast", 1),
        (f"{OWN}{STATE}HAD_LEASE_MARGIN = 0.6", 3),
        (f"{OWN}{STATE}HAD_LEASE_DURATION = 5", 5),
    ],
)
def test_a_scheduler_with_a_queue_gets_the_long_lease(pool: Pool, lines: str, lease: int) -> None:
    pool.write(2, 1, lines)
    assert [pool.load(0).lease, pool.load(2).lease, load_lease(pool.conf, ())] == [lease] * 3


@pytest.mark.parametrize(
    ("agreed_ms", "file_ms", "lease"),
    [(3000, 3000, 3), (12000, 12000, 12), (8000, 3000, 3), (3000, 12000, 3), (8000, 8000, 12)],
    ids=["old", "new", "set on another member", "reinstalled", "line deleted"],
)
def test_a_pool_that_has_run_keeps_its_default_lease(pool, agreed_ms, file_ms, lease) -> None:
    pool.write(3, 0, OWN + STATE)
    pool.has_run("majority", agreed_ms, file_ms)
    assert pool.load().lease == lease


def test_a_start_that_has_led_to_no_election_fixes_no_lease(pool: Pool) -> None:
    pool.write(3, 0, OWN + STATE)
    content = encode(Memory(Voters(NAMES[:3]), "boot", Record(file_lease_ms=3000)))
    double_slot_file.create(str(pool.home / "election.record"), content)
    assert pool.load().lease == 12


@pytest.mark.parametrize("content", [b"[]", b"{}", b'{"record": 1}', b"\xff"])
def test_a_damaged_record_is_left_to_the_start(pool: Pool, content: bytes) -> None:
    pool.write(3, 0, OWN + STATE)
    double_slot_file.create(str(pool.home / "election.record"), content)
    assert (pool.load().arbitration, pool.load().lease) == ("majority", 12)
