"""The daemon as a process: its start, its ends, and what may hang without holding it up."""

import asyncio
import contextlib
import os
import resource
import signal
import socket
import sys
import threading
from pathlib import Path

import pytest

from hadelect.config.model import Config
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Role
from hadelect.supervisor import child_process, packets
from hadelect.system import exits
from tests.had.had_process import HadProcess
from tests.had.members import pool_of, wait_for_stable_leader
from tests.support import needs
from tests.support.certificates import certify
from tests.support.processes import children, name_of, run_captured
from tests.support.waiting import async_wait_until


@pytest.mark.ci
async def test_a_pool_of_one_leads_and_stops_cleanly(had: HadProcess) -> None:
    had.start()
    await async_wait_until(lambda: had.has_logged("NEGOTIATOR runs"))
    had.process.send_signal(signal.SIGHUP)
    await async_wait_until(lambda: had.has_logged("reload: nothing has changed"))
    had.process.send_signal(signal.SIGTERM)
    assert had.wait_for_exit() == 0
    assert "Traceback" not in had.log.read_text()
    assert (had.home / "state" / "history").read_text().count("\n") >= 5


@pytest.mark.full
async def test_a_slow_start_and_a_slow_stop_keep_extending_the_timeout_of_systemd(
    had: HadProcess,
) -> None:
    """Otherwise systemd would end HAD after 90 s."""
    lives, stops = had.home / "lives", had.home / "stops"
    lives.touch()
    del had.settings["NEGOTIATOR"], had.settings["NEGOTIATOR_ARGS"]
    had.settings |= {
        "NEGOTIATOR_START": f"/usr/bin/touch {lives}",
        "NEGOTIATOR_STATUS": f"/bin/sh -c 'test -e {lives} && exit 0 || exit 3'",
        "NEGOTIATOR_KILL": "/bin/true",
        "NEGOTIATOR_STOP": f"/bin/sh -c 'until rm {stops}; do sleep 0.1; done; rm {lives}'",
        "NEGOTIATOR_STOP_TIMEOUT": "600",
    }
    path = str(had.home / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        systemd.settimeout(60)
        had.start(NOTIFY_SOCKET=path)

        def hears(words: bytes) -> list[bytes]:
            heard = [systemd.recv(1000)]
            while words not in heard[-1]:
                heard.append(systemd.recv(1000))
            return heard

        more_time = b"EXTEND_TIMEOUT_USEC=30000000"
        before = [*hears(more_time), *hears(more_time)]
        assert not any(b"READY" in words for words in before)
        lives.unlink()
        hears(b"READY=1")
        await async_wait_until(lambda: had.has_logged("NEGOTIATOR runs"))
        had.process.send_signal(signal.SIGTERM)
        hears(b"STOPPING=1")
        assert hears(more_time)
        assert hears(more_time)
        stops.touch()
        assert had.wait_for_exit() == 0


async def test_a_sigterm_while_it_starts_is_a_clean_stop(had: HadProcess) -> None:
    """The daemon has not installed its signal handlers yet."""
    had.start()
    supervisor = had.process.pid
    await async_wait_until(lambda: bool(children(supervisor)))
    had.process.send_signal(signal.SIGTERM)
    assert had.wait_for_exit() == 0


@pytest.mark.full
async def test_the_daemon_raises_its_own_limit_of_open_files_but_not_that_of_the_scheduler(
    had: HadProcess,
) -> None:
    """A scheduler that uses select() cannot handle descriptors above 1023."""
    given = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, given[1]))
    try:
        had.start()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, given)
    await async_wait_until(lambda: had.has_logged("NEGOTIATOR runs"))
    supervisor = had.process.pid
    enough = min(given[1], child_process.MAX_OPEN_FILES)
    daemon, *inits = children(supervisor)

    def controllees() -> list[int]:
        return [pid for init in inits for pid in children(init) if name_of(pid) == "sleep"]

    await async_wait_until(controllees)  # The scheduler may not have finished its exec yet.
    (controllee,) = controllees()
    limits = [resource.prlimit(pid, resource.RLIMIT_NOFILE) for pid in (daemon, controllee)]
    assert limits == [(enough, given[1]), (1024, given[1])]


def test_a_child_of_the_daemon_gets_the_original_limit_of_open_files() -> None:
    code = """if True:
        import os, resource
        from hadelect.supervisor import child_process
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (512, hard))
        child_process.raise_fd_limit()
        argv = ["/bin/sh", "-c", "ulimit -Sn"]
        os.waitpid(child_process.start_by_fork(argv, dict(os.environ), 1), 0)
        print(resource.getrlimit(resource.RLIMIT_NOFILE)[0], flush=True)
    """
    given, ours = map(int, run_captured([sys.executable, "-c", code]).stdout.split())
    assert given == 512
    assert ours == min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], child_process.MAX_OPEN_FILES)


@pytest.mark.full
async def test_all_configuration_errors_are_reported_together_with_exit_code_78(
    had: HadProcess,
) -> None:
    had.settings["HAD_ARBITRATION"] = "quorum"
    had.settings["NEGOTIATOR"] = "/nonexistent/negotiator"
    had.start()
    assert had.wait_for_exit() == 78
    assert had.has_logged("quorum")
    assert had.has_logged("/nonexistent/negotiator")
    assert not had.has_logged("Traceback")


@pytest.mark.full
async def test_a_misspelt_variable_is_reported_beside_the_errors(had: HadProcess) -> None:
    had.settings["HAD_LSIT"] = had.settings.pop("HAD_LIST")
    had.start()
    assert had.wait_for_exit() == 78
    assert had.has_logged("HAD_LIST: required")
    assert had.has_logged("did you mean HAD_LIST?")


@pytest.mark.full
async def test_an_expired_certificate_stops_the_start(had: HadProcess) -> None:
    tls = certify(had.home, "IP:127.0.0.1", days=-1)
    for name, path in (("CERT", tls.cert), ("KEY", tls.key), ("CA", tls.ca)):
        had.settings[f"HAD_TLS_{name}"] = str(path)
    had.start()
    assert had.wait_for_exit() == 75
    (line,) = had.log.read_text().splitlines()
    assert "certificate has expired" in line
    assert "install a certificate that is valid now" in line


@pytest.mark.full
@pytest.mark.parametrize("arguments", [["--no-such-option"], []])
async def test_a_daemon_without_supervisor_is_refused(
    had: HadProcess, arguments: list[str]
) -> None:
    """No process would kill the scheduler at its deadline."""
    had.run([*had.module_command("hadelect.daemon"), *arguments])
    assert had.wait_for_exit() == 78
    assert had.has_logged("hadelect had")


@pytest.mark.full
async def test_an_unreadable_message_of_the_supervisor_ends_the_daemon_with_75(
    had: HadProcess,
) -> None:
    """After exit code 0, the daemon would not be started again."""
    had.settings["NEGOTIATOR"] = "/bin/true"
    supervisor, daemons_end = packets.pair()
    os.set_inheritable(daemons_end.fileno(), True)
    fd = daemons_end.fileno()
    had.run(had.module_command("hadelect.daemon"), [fd], HADELECT_SUPERVISOR_FD=str(fd))
    daemons_end.close()
    supervisor.settimeout(60)
    while packets.receive(supervisor).do != "configure":  # type: ignore[union-attr]
        pass
    packets.send(supervisor, {"do": "ready"})  # The required fields are missing.
    assert had.wait_for_exit() == 75
    assert had.has_logged("sent a message that HAD cannot read: fence: a text is needed")
    supervisor.close()


@pytest.mark.full
async def test_a_second_stop_signal_lets_the_scheduler_finish_its_save(had: HadProcess) -> None:
    slow, may_end = had.home / "slow", had.home / "may-end"
    save = f"until [ -e {may_end} ]; do sleep 0.1; done; echo has saved; exit"
    slow.write_text(f"#!/bin/sh\ntrap '{save}' TERM\necho serves\nwhile :; do sleep 0.1; done\n")
    slow.chmod(0o755)
    had.settings.update({"NEGOTIATOR": str(slow), "NEGOTIATOR_STOP_TIMEOUT": "60"})
    had.start()
    await async_wait_until(lambda: had.has_logged("serves"))
    had.process.send_signal(signal.SIGTERM)
    await async_wait_until(lambda: had.has_logged("stops its scheduler"))
    for number in (signal.SIGINT, signal.SIGTERM) * 3:  # An impatient administrator.
        await asyncio.sleep(0.3)
        had.process.send_signal(number)
    may_end.touch()
    assert had.wait_for_exit() == 0
    assert had.has_logged("has saved")


@pytest.mark.full
async def test_sighup_at_any_moment_of_the_start_does_not_end_had(had: HadProcess) -> None:
    process = had.run(had.command())
    words = Path(f"/proc/{process.pid}/cmdline")
    await async_wait_until(lambda: b"hadelect.supervisor" in words.read_bytes())
    while not had.has_logged("NEGOTIATOR runs"):
        process.send_signal(signal.SIGHUP)
        assert process.poll() is None
        await asyncio.sleep(0.02)


@pytest.mark.ci
@needs.NAMESPACES.mark
async def test_sigterm_during_the_start_ends_had_as_pid_1_of_a_container(had: HadProcess) -> None:
    """The kernel drops a signal for PID 1 that has no handler, so HAD must keep it pending."""
    pid = had.run(["unshare", "--pid", "--fork", "--kill-child", *had.command()]).pid

    def first() -> int:
        """The container's PID 1, once it has become the supervisor."""
        for child in children(pid):
            if b"hadelect.supervisor" in Path(f"/proc/{child}/cmdline").read_bytes():
                return child
        return 0

    await async_wait_until(first)
    os.kill(first(), signal.SIGTERM)
    assert had.wait_for_exit() == 0


@pytest.mark.ci
async def test_a_reload_while_the_daemon_starts_is_not_lost(had: HadProcess) -> None:
    """The signal comes after the configuration was read, but before the handler is installed."""
    late = had.home / "config.d" / "late.conf"
    late.parent.mkdir()
    os.mkfifo(late)

    def is_read(words: str = "") -> bool:
        """Write `words` into the pipe if a process is reading it, and return whether one is."""
        with contextlib.suppress(OSError):
            fd = os.open(late, os.O_WRONLY | os.O_NONBLOCK)
            os.write(fd, words.encode())
            os.close(fd)
            return True
        return False

    had.start()
    await async_wait_until(lambda: is_read("NEGOTIATOR_STOP_TIMEOUT = 5\n"))
    await async_wait_until(lambda: not is_read())
    had.process.send_signal(signal.SIGHUP)
    await async_wait_until(lambda: is_read("NEGOTIATOR_STOP_TIMEOUT = 6\n"))
    await async_wait_until(lambda: had.has_logged("reload: NEGOTIATOR_STOP_TIMEOUT"))


@pytest.mark.full
async def test_a_hung_log_does_not_delay_the_loop(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)

    def into_pipe(config: Config) -> Config:
        return replace(config, log=replace(config.log, path=pipe))

    async with pool_of(tmp_path, 3, into_pipe) as pool:
        leader = await wait_for_stable_leader(pool)
        for _ in range(5000):
            leader.member.output("stdout", "x" * 100)
        assert leader.member.log.dropped > 0
        extends = leader.supervisor.extends
        await async_wait_until(lambda: leader.supervisor.extends > extends + 20)
        assert [r.role for r in pool].count(Role.LEADER) == 1
        assert leader.role is Role.LEADER
        reading = threading.Thread(target=read_all, args=(reader,))
        reading.start()  # The log's threads can end only if somebody reads their output.
    reading.join()
    os.close(reader)


def read_all(reader: int) -> None:
    os.set_blocking(reader, True)
    while os.read(reader, 65536):
        pass


@pytest.mark.ci
async def test_a_clean_stop_works_when_no_thread_can_be_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No thread can be started once the service has reached systemd's TasksMax."""

    def start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async with pool_of(tmp_path, 1) as pool:
        leader = await wait_for_stable_leader(pool)
        monkeypatch.setattr(threading.Thread, "start", start)
        assert await leader.end() == 0
        exits.to_stderr("the last words")
        monkeypatch.undo()
