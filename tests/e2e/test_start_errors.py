"""Which mistakes make HAD refuse its start, with exit code 78."""

import re
import subprocess
from pathlib import Path

from tests.e2e.host import PORT, Host, environment
from tests.e2e.lab import START_TIMEOUT, Build, PoolSpec

EX_CONFIG = 78


def assert_start_is_refused(host: Host, *arguments: str) -> list[str]:
    """Assert that HAD exits with EX_CONFIG and without a traceback. Return its log's lines."""
    host.start(*arguments)
    assert host.had is not None
    code = host.had.wait(START_TIMEOUT)
    said = host.log.read_text()
    assert code == EX_CONFIG, f"exit {code}\n{said}"
    assert "Traceback" not in said, said
    return said.splitlines()


def line_with(lines: list[str], *words: str) -> str:
    """Return the first line with all these words, ignoring case. Fail if there is none."""
    found = [line for line in lines if all(w.lower() in line.lower() for w in words)]
    assert found, f"no line says {words}:\n" + "\n".join(lines)
    return found[0]


def test_one_start_reports_each_mistake_on_a_line_of_its_own(build: Build) -> None:
    lab = build(PoolSpec("none", hosts=1))
    host = lab[0]
    mistakes = {"HAD_ARBITRATION": "x1", "HAD_LEASE_DURATION": "x2", "NEGOTIATOR": "/x3"}
    host.configure({**lab.settings(host), **mistakes})
    lines = assert_start_is_refused(host)
    assert len({line_with(lines, word) for word in mistakes.values()}) == 3


def test_a_second_had_on_one_state_directory_is_refused_and_the_first_goes_on(
    build: Build, mode: str
) -> None:
    lab = build(PoolSpec(mode, hosts=2))
    host, peer = lab.hosts
    names = f"{host.name}, {peer.name}, {host.address}:51451"
    settings = {**lab.settings(host), "HAD_LIST": names}
    host.configure(settings)
    peer.configure({**lab.settings(peer), "HAD_LIST": names})
    lab.start()
    lab.switch_to_long_lease()
    before = lab.newest_run()
    other = host.home / "other.conf"
    changed = {**settings, "HAD_HTTP_ADDRESS": "off", "HAD_CONTROL_SOCKET": host.home / "c.sock"}
    other.write_text("".join(f"{name} = {value}\n" for name, value in changed.items()))
    second = subprocess.run(
        [*host.command("had")[:-1], str(other), "-p", "51451"],
        env=environment(),
        capture_output=True,
        text=True,
        timeout=START_TIMEOUT,
        check=False,
    )
    assert second.returncode == EX_CONFIG, second.stderr
    line_with((second.stdout + second.stderr).splitlines(), str(host.home / "state"))
    lab.wait_for_one_scheduler()
    assert lab.newest_run().pid == before.pid


def test_corrupt_durable_state_is_refused(build: Build, mode: str) -> None:
    """The message names the damaged file, and the file is not reset."""
    lab = build(PoolSpec(mode, hosts=1))
    host = lab[0]
    host.start()
    lab.wait_for_leader()
    assert host.end() == 0, host.tail()
    records = _records(host)
    for path in records:
        path.write_bytes(b"\xde\xad\xbe\xef" * (path.stat().st_size // 4))
    host.log.unlink()
    said = assert_start_is_refused(host)
    assert any(str(path) in line for path in records for line in said), said
    assert all(path.read_bytes().startswith(b"\xde\xad") for path in records)


def _records(host: Host) -> list[Path]:
    """Return the files in which the daemon stores terms and votes."""
    found = [
        path
        for path in (host.home / "state").iterdir()
        if path.is_file() and re.search(r"term|vote|durable|record\.bin|election", path.name)
    ]
    assert found, sorted((host.home / "state").iterdir())
    return found


def test_a_member_whose_name_does_not_resolve_counts_as_down(build: Build, mode: str) -> None:
    lab = build(PoolSpec(mode, hosts=2))
    names = ", ".join(host.name for host in lab.hosts)
    for host in lab.hosts:
        host.configure({**lab.settings(host), "HAD_LIST": f"cm9.invalid:{PORT}, {names}"})
    lab.start()
    leader = lab.wait_for_one_scheduler()
    members = {m["member"]: m for m in (leader.status() or {})["members"]}
    assert not members[f"cm9.invalid:{PORT}"]["reachable"]
