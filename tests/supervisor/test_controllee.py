"""What the scheduler is given, how it is stopped, and when it counts as ended."""

import contextlib
import os
import pwd
import signal
from pathlib import Path

import pytest

from hadelect.config.model import Address, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.schedulers.htcondor.defaults import FAMILY_SESSION, FOR_NEGOTIATORS
from hadelect.startup.supervisor_settings import configure_body
from hadelect.supervisor.linux import boottime_ms
from hadelect.supervisor.spec import Spec
from tests import needs
from tests.had.members import config_of
from tests.supervisor.harness import FAR_MS, PATIENCE_S, Had
from tests.waiting import wait_until

# Standard streams; the loop's four and the daemon's five; lock, notices; the init's five.
WARM = 3 + 4 + 5 + 2 + 5

CONDORS = ("_CONDOR_", "CONDOR_")  # HTCondor's variables.
LONG_STOP = {"stop_timeout": 600.0}  # What ends sooner was not killed for it.


def lines(had: Had) -> list[str]:
    """What `tells` tells."""
    found: list[str] = []
    while "done" not in found:
        found.append(had.expect("output", stream="stdout")["line"])
    return found


@pytest.mark.ci
def test_environment_and_descriptors(tmp_path: Path) -> None:
    """It gets its term, member and name and what is configured; nothing of systemd's and no
    descriptor of ours; default signals and a session of its own. The daemon keeps NOTIFY_SOCKET.
    """
    leaked = os.open(os.devnull, os.O_RDONLY)
    os.set_inheritable(leaked, True)
    systemd = {"NOTIFY_SOCKET": "/x", "WATCHDOG_USEC": "1", "WATCHDOG_PID": "1", "LISTEN_FDS": "1"}
    with Had(tmp_path, environment=systemd) as had:
        assert had.expect("born")["notify"] == "/x"
        had.configure(
            "tells", controllee={"environment": [["COLOUR", "a b=c"], ["WATCHDOG_PID", "3"]]}
        )
        had.expect("SupervisorReady")
        had.order("start", term=71, for_ms=30_000)
        told = lines(had)
    os.close(leaked)
    assert {
        "env HADELECT_TERM 71",
        f"env HADELECT_MEMBER {had.member}",
        "env HADELECT_CONTROLLEE NEGOTIATOR",
        "env COLOUR a b=c",
        "fds 0 1 2",
        "reopened",
    } <= set(told)
    for name in (*systemd, "HADELECT_SUPERVISOR_FD"):
        assert not any(line.startswith(f"env {name} ") for line in told)
    pid, session = (
        next(line for line in told if line.startswith("pid ")).split()[i] for i in (1, 3)
    )
    assert pid == session
    assert "signals 0 2" in told


NEGOTIATOR = ControlleeSpec("NEGOTIATOR", ("/usr/sbin/condor_negotiator", "-f"))


@pytest.mark.parametrize(
    ("controllee", "expected"),
    [
        (NEGOTIATOR, {FAMILY_SESSION: "False", **FOR_NEGOTIATORS}),
        (ControlleeSpec("Negotiator", ("/usr/local/sbin/a-script",)), {FAMILY_SESSION: "False"}),
        (ControlleeSpec("SCHEDD", ("/usr/sbin/condor_schedd",)), {FAMILY_SESSION: "False"}),
        (ControlleeSpec("MASTER", ("/usr/sbin/condor_master",)), {}),
        (ControlleeSpec("SLURMCTLD", ("/usr/sbin/slurmctld",)), {}),
        *(
            (replace(NEGOTIATOR, environment=((own, "True"),)), {own: "True", **FOR_NEGOTIATORS})
            for own in (FAMILY_SESSION, FAMILY_SESSION.lower())
        ),
    ],
)
def test_a_negotiator_is_no_child_of_condor_master(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, controllee: ControlleeSpec, expected: object
) -> None:
    """It asks for no session of a family that it does not belong to, unless the administrator says
    so; what condor_master has told us stays here.
    """
    monkeypatch.setenv("CONDOR_INHERIT", "1 <127.0.0.1:9618>")
    monkeypatch.setenv("CONDOR_PRIVATE_INHERIT", "SessionKey:x")
    me = Address("cm1:51450", "cm1", 51450)
    config = replace(config_of(me, (me,), tmp_path), controllee=controllee)
    given = Spec(configure_body(config)).environment_of(64)
    assert {k: v for k, v in given.items() if k.upper().startswith(CONDORS)} == expected


@pytest.mark.ci
@needs.OTHER_USERS.mark
def test_user(had: Had) -> None:
    """NEGOTIATOR_USER runs it as that user, with its groups and home, and its own stdout."""
    nobody = pwd.getpwnam("nobody")
    # A shell: the interpreter of these tests may be out of reach of others.
    script = "echo user $(id -u) $(id -g) $(id -G); echo $HOME; echo x >/dev/stdout; echo done"
    had.ready(controllee={"user": "nobody", "argv": ["/bin/sh", "-c", script]})
    had.order("start", term=1, for_ms=30_000)
    told = lines(had)
    groups = " ".join(map(str, os.getgrouplist("nobody", nobody.pw_gid)))
    assert f"user {nobody.pw_uid} {nobody.pw_gid} {groups}" in told
    assert nobody.pw_dir in told
    assert "x" in told


@pytest.mark.ci
@pytest.mark.parametrize(
    "path, words",
    [
        ("/no/such/program", "set NEGOTIATOR to the full path"),
        (os.devnull, "make it executable"),
        ("BAD", "this machine cannot execute it"),
    ],
)
def test_exec_fails(had: Had, tmp_path: Path, path: str, words: str) -> None:
    """An exec that fails is told as that, with the remedy; nothing ran."""
    if path == "BAD":
        bad = tmp_path / "bad"
        bad.write_bytes(b"\x00\x01")
        bad.chmod(0o755)
        path = str(bad)
    had.ready(controllee={"argv": [path]})
    had.order("start", term=1, for_ms=30_000)
    failed = had.expect("ControlleeChanged")
    assert (failed["state"], failed["exec_failed"], failed["asked"]) == ("stopped", True, False)
    assert words in failed["because"]


@pytest.mark.ci
def test_unknown_user(had: Had) -> None:
    """A user that does not exist is the operator's mistake, named with the line to correct."""
    had.expect("born")
    had.configure(controllee={"user": "no-such-user"})
    assert had.process.wait(PATIENCE_S) != 0
    assert had.process.stderr
    assert b"NEGOTIATOR_USER = no-such-user: no such user" in had.process.stderr.read()


@pytest.mark.ci
def test_host_pid(had: Had) -> None:
    """The pid that is shown is the host's."""
    running = had.running()
    assert had.living() == [running["pid"]]


@pytest.mark.full
@pytest.mark.parametrize(("kind", "living"), [("daemonises", 1), ("daemonises-with-a-helper", 2)])
def test_daemonised(had: Had, kind: str, living: int) -> None:
    """A first process that exits 0 and leaves another has become a daemon: the tree goes on, under
    the other's pid. That one's crash ends the tree, a helper too.
    """
    had.ready(kind)
    had.order("start", term=1, for_ms=FAR_MS)
    first = had.expect("ControlleeChanged", state="running")["pid"]
    daemon = had.expect("ControlleeChanged", state="running")["pid"]
    wait_until(lambda: len(had.living()) == living)
    assert first != daemon
    assert daemon in had.living()
    had.kill(daemon)
    ended = had.expect("ControlleeChanged", state="stopped")
    assert "signal 9" in ended["because"]
    assert not ended["asked"]
    assert not had.living()


@pytest.mark.ci
def test_a_daemon_that_replaces_itself(had: Had) -> None:
    """As slurmctld does at a reconfigure: the tree goes on under the successor's pid, and the
    successor's crash is its end.
    """

    def main() -> int:
        """The process that has a helper, once there are only these two."""
        living = had.living()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for pid in living:
                if Path(f"/proc/{pid}/task/{pid}/children").read_text():
                    return pid if len(living) == 2 else 0
        return 0

    had.ready("replaces-itself")
    had.order("start", term=1, for_ms=FAR_MS)
    first = wait_until(main)
    had.expect("ControlleeChanged", state="running", pid=first)
    had.kill(first, signal.SIGUSR1)
    second = wait_until(lambda: (now := main()) != first and now)
    had.expect("ControlleeChanged", state="running", pid=second)
    had.kill(second)
    ended = had.expect("ControlleeChanged", state="stopped")
    assert "signal 9" in ended["because"]  # Not the exit code of its helper.
    assert not ended["asked"]
    assert not had.living()


@pytest.mark.ci
def test_one_of_two_equal_daemons_crashes(had: Had) -> None:
    """Nobody knows which of them is the scheduler: the tree goes on."""
    had.ready("daemonises-and-obeys")
    had.order("start", term=1, for_ms=FAR_MS)
    had.expect("ControlleeChanged", state="running")
    one = had.expect("ControlleeChanged", state="running")["pid"]
    had.kill(one)
    other = had.expect("ControlleeChanged", state="running")["pid"]
    assert had.living() == [other]


@pytest.mark.ci
def test_exit_0_alone(had: Had) -> None:
    """A first process that exits 0 and leaves nobody has ended."""
    had.ready(controllee={"argv": ["/bin/true"]})
    had.order("start", term=1, for_ms=30_000)
    ended = had.expect("ControlleeChanged", state="stopped")
    assert "exit code 0" in ended["because"]
    assert ended["is_clean"]


@pytest.mark.ci
def test_a_crash_is_no_clean_exit(had: Had) -> None:
    had.ready(controllee={"argv": ["/bin/false"]})
    had.order("start", term=1, for_ms=30_000)
    assert not had.expect("ControlleeChanged", state="stopped")["is_clean"]


@pytest.mark.ci
def test_crash_with_others_left(had: Had) -> None:
    """A first process that crashes takes the others with it."""
    had.ready("crashes-and-leaves")
    had.order("start", term=1, for_ms=30_000)
    ended = had.expect("ControlleeChanged", state="stopped")
    assert not had.living()
    assert "exit code 7" in ended["because"]


@pytest.mark.ci
def test_exit_0_after_the_grace(had: Had) -> None:
    """After the start grace an exit 0 is the end, too, whoever is left."""
    had.ready("daemonises", controllee={"start_grace": 0.0})
    had.order("start", term=1, for_ms=30_000)
    ended = had.expect("ControlleeChanged", state="stopped")
    assert not had.living()
    assert "exit code 0" in ended["because"]


@pytest.mark.full
@pytest.mark.parametrize("kind", ["runs", "daemonises-and-obeys"])
def test_graceful_stop(had: Had, kind: str) -> None:
    """SIGTERM to the first process, to all of a daemonised tree; its end is the end of the stop."""
    had.running(kind, controllee=LONG_STOP)
    if kind != "runs":
        had.expect("ControlleeChanged", state="running")  # Its first process has exited.
    had.order("stop", term=1, kill=False)
    assert not had.expect("ControlleeChanged", state="stopped", asked=True)["killed"]
    assert not had.living()


@pytest.mark.ci
def test_graceful_stop_of_a_frozen_one(had: Had) -> None:
    """A scheduler frozen by SIGSTOP is woken up to hear its SIGTERM."""
    had.running("stops-itself", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    had.expect("ControlleeChanged", state="stopped", asked=True)
    assert not had.living()


@pytest.mark.ci
def test_stop_timeout(had: Had) -> None:
    """Who ignores SIGTERM gets SIGKILL after NEGOTIATOR_STOP_TIMEOUT, not before."""
    had.running("ignores-sigterm", controllee={"stop_timeout": 1.0})
    asked = boottime_ms()
    had.order("stop", term=1, kill=False)
    stopped = had.expect("ControlleeChanged", state="stopped", asked=True)
    assert stopped["at"] >= asked + 1000
    assert stopped["killed"] == "SIGKILL: it did not stop in 1000 ms"
    assert not had.living()


@pytest.mark.ci
def test_deadline_during_a_graceful_stop(had: Had) -> None:
    """A stop that takes longer than the authority ends with it."""
    had.running("ignores-sigterm", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    had.order("extend", term=1, for_ms=300)
    assert "the lease " in had.expect("ControlleeChanged", state="stopped", asked=True)["killed"]
    assert not had.living()


@pytest.mark.ci
def test_kill_overtakes_a_graceful_stop(had: Had) -> None:
    """A kill asked while a graceful stop is under way is obeyed at once."""
    had.running("ignores-sigterm", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    had.order("stop", term=1, kill=True)
    assert had.expect("ControlleeChanged", state="stopped", asked=True)["killed"]
    assert not had.living()


@pytest.mark.full
@pytest.mark.parametrize(
    ("kind", "killed"),
    [
        ("forks", ""),
        ("dies-at-sigterm", "signal 9"),
        ("leaves-a-helper", ""),
    ],
)
def test_how_a_stop_has_ended(had: Had, kind: str, killed: str) -> None:
    """A crash is no orderly stop. If a script dies of the signal, its children get that, too."""
    had.running(kind, controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    stopped = had.expect("ControlleeChanged", state="stopped", asked=True)
    assert killed in stopped["killed"]
    assert bool(killed) == bool(stopped["killed"])


@pytest.mark.ci
def test_only_the_children_of_a_script_get_its_stop_signal(had: Had) -> None:
    """HAD must not hear that the scheduler runs again, or it takes the end for a crash."""
    had.running("wraps", controllee=LONG_STOP)
    had.order("stop", term=1, kill=False)
    said = had.all_until("ControlleeChanged", state="stopped")
    assert [one["state"] for one in said if "state" in one] == ["stopped"]
    assert not said[-1]["killed"]
    lines = [one["line"] for one in said if one.get("line", "").startswith("helper")]
    assert (lines or [had.expect("output")["line"]]) == [f"helper {signal.SIGUSR1.value}"]


@pytest.mark.ci
def test_output(had: Had) -> None:
    """Lines come named by stream; long ones in pieces; bytes that are no text do not hurt."""
    had.ready("speaks")
    had.order("start", term=1, for_ms=30_000)
    assert had.expect("output", stream="stdout")["line"] == "one"
    assert had.expect("output", stream="stdout")["line"] == "two"
    said: list[str] = []
    while not said or said[-1] != "end without newline":
        said.append(had.expect("output")["line"])
    said.remove("three")
    assert "".join(said[:-1]) == "\ufffd" + "x" * 10_000


@pytest.mark.ci
def test_last_words(had: Had) -> None:
    """Why it ended goes with the last lines of its stderr: three at most, none too long, and none
    that could move a cursor. Not if it was ended by order.
    """
    words = "for n in 1 2 3; do echo line $n >&2; done; printf 'fatal: \\033[2J%0400d' 0 >&2; "
    script = {"argv": ["/bin/sh", "-c", words + "[ $HADELECT_TERM = 2 ] && exec sleep 60; exit 1"]}
    had.ready(controllee=script)
    had.order("start", term=1, for_ms=30_000)
    ended = had.expect("ControlleeChanged", state="stopped")["because"]
    assert "exit code 1" in ended
    said = ended.partition("; stderr: ")[2]
    assert said.startswith("line 2 / line 3 / fatal: \\x1b[2J000")
    assert len(said) < 200
    had.order("start", term=2, for_ms=30_000)
    had.expect("output", stream="stderr", line="line 3")
    had.order("end", term=2)
    assert "stderr" not in had.expect("ControlleeChanged", state="stopped")["because"]


@pytest.mark.full
def test_output_flood(had: Had) -> None:
    """A scheduler that writes without end delays neither commands nor its own deadline."""
    had.running("floods")
    had.extended(1, for_ms=3_000)
    had.kill(had.daemon, signal.SIGSTOP)  # Nobody reads the flood.
    wait_until(lambda: not had.living())
    had.kill(had.daemon, signal.SIGCONT)
    had.order("stop", term=1, kill=True)
    had.expect("ControlleeChanged", state="stopped", asked=True)


@pytest.mark.full
def test_descriptors_do_not_leak(had: Had) -> None:
    """Thirty restarts later the supervisor has no more descriptors than after the first."""
    had.ready(controllee={"argv": ["/bin/true"]})

    def one_life() -> None:
        had.order("start", term=1, for_ms=30_000)
        had.expect("ControlleeChanged", state="stopped")

    def descriptors() -> int:
        return len(list(Path(f"/proc/{had.process.pid}/fd").iterdir()))

    one_life()
    wait_until(lambda: descriptors() <= WARM)
    for _ in range(30):
        one_life()
    wait_until(lambda: descriptors() <= WARM)
