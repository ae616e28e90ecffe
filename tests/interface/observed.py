"""The part of the public interface that only a running pool shows.

That is the exit code of each command in each situation, the keys of the JSON, the HTTP paths, and
the environment of the scheduler and the hooks. Daemons and commands run as processes, so they can
be those of any release.
"""

import http.client
import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from tests.e2e.host import CONSOLE_SCRIPT, HTTP_PORT, Host, Part, environment, socket_to
from tests.e2e.lab import START_TIMEOUT, Lab, PoolSpec
from tests.e2e.replicas import replication_settings
from tests.interface.listing import Listing
from tests.support.waiting import wait_until

POOL = PoolSpec("majority", witnesses=1)
HISTORY_WITH_A_LOSS = Path(__file__).parents[1] / "formats/0.4.0/history-loss"
PORTS = {"had": HTTP_PORT, "replication": HTTP_PORT + 1}
HOOKS = ("PRE_START", "POST_START", "PRE_STOP", "POST_STOP", "ON_LEADER_CHANGE")
WITH_TEXT_ONLY = ("had", "replication", "help", "certs issue", "certs renew", "certs install")
GROUPS = ("certs", "check", "lock", "member", "state")
# The listing leaves out the JSON keys inside these keys. They are not promised, are names of files
# or members, or depend on chance.
NOT_ENTERED = {"page", "files", "unread", "facts", "event"}
# The story causes these events of the history. Whether others happen depends on chance.
EVENTS = {"starts", "ready", "elected", "follows", "runs", "drained", "undrained", "resigns_to"}
EVENTS |= {"resigned", "hold_ordered", "config_agreed", "reloaded", "ids_void", "job_lost"}
# The story causes these topics of `explain`, and these faults. So their `facts` are listed.
WITH_FACTS = {"leads", "follows", "no_leader", "would_lead", "redundancy"}
WITH_FACTS |= {"nobody_answers", "drained"}
TYPES = {dict: "object", list: "list", str: "string", bool: "boolean", int: "number"}
TYPES |= {float: "number", type(None): ""}


def observed(lab: Lab, code: Path) -> Listing:
    """Return the interface that the hadelect in `code` shows. `lab` must be a new lab of POOL."""
    user = User(lab, code)
    for chapter in (
        set_up,
        before_the_start,
        without_a_leader,
        healthy,
        moves,
        maintenance,
        standby_is_down,
    ):
        chapter(user)
    return user.listing


class User:
    """Types commands, asks for pages, and lists what a script could rely on."""

    def __init__(self, lab: Lab, code: Path) -> None:
        self.lab, self.listing = lab, Listing()
        self.first, self.second, self.witness = lab.hosts
        self.home = self.first.home.parent
        self.names = {"FIRST": self.first, "SECOND": self.second, "WITNESS": self.witness}
        self._code = str(code)
        self._configure()

    def _configure(self) -> None:
        key, note = self.home / "key", self.home / "note"
        key.write_text("sixteen bytes at least")
        key.chmod(0o600)
        note.write_text(f'#!/bin/sh\ncat /proc/$$/environ > "{self.home}/environment of $1"\n')
        note.chmod(0o755)
        for host in self.lab.hosts:
            (host.home / "spool/queue").mkdir(parents=True)
            (host.home / "state").mkdir()
            host.environment["PYTHONPATH"] = self._code
            settings = {
                **self.lab.settings(host),
                **replication_settings([self.first, self.second], host.home / "spool/queue"),
                "REPLICATION_KEY_FILE": key,
                "REPLICATION_HTTP_ADDRESS": f":{PORTS['replication']}",
                "HAD_ADVERTISE": "",
                **{f"HAD_{name}": f"{note} HAD_{name}" for name in (*HOOKS, "MONITOR_COMMAND")},
                "NEGOTIATOR_CHECK": f"{note} NEGOTIATOR_CHECK",
            }
            host.configure(settings)
        (self.first.home / "spool/queue/job").write_text("a job\n")
        shutil.copy(HISTORY_WITH_A_LOSS, self.second.home / "state/history")

    # --- Commands ---

    def run(self, host: Host, *words: str, config: Path | None = None):
        return subprocess.run(
            [*host.inside(), sys.executable, "-P", "-c", CONSOLE_SCRIPT, *words],
            env=environment(PYTHONPATH=self._code, HADELECT_CONFIG=str(config or host.config)),
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=200,
            start_new_session=True,  # Without a terminal, no command asks a question.
            check=False,
        )

    def types(self, when: str, host: Host, *lines: str, config: Path | None = None) -> list:
        """List the exit code and the JSON of each command. Return the JSON of the last one."""
        for line in lines:
            words = [str(self.names.get(word, word)) for word in shlex.split(line)]
            command = " ".join(words[: 1 + (words[0] in GROUPS)])
            has_json = command not in WITH_TEXT_ONLY
            done = self.run(host, *words, *["--format", "json"] * has_json, config=config)
            print(f"{when}: {host}$ hadelect {line}  # {done.returncode}\n{done.stderr}", end="")
            self.listing.add(f"exit code of `{line}`, {when}", str(done.returncode))
            answers = _values_in(done.stdout) if has_json else []
            for answer in answers:
                is_error = done.returncode and set(answer) == {"ok", "text"}
                name = "any error" if is_error else command + " --moves" * ("--moves" in words)
                self.add_json(f"json {name} ", answer)
        return answers

    def add_json(self, path: str, value: object) -> None:
        if isinstance(value, list):
            for element in value:
                self.add_json(f"{path}[]", element)
        for key, inner in value.items() if isinstance(value, dict) else ():
            self.listing.add(f"{path}.{key}", TYPES[type(inner)])
            if key == "event" and inner["kind"] in EVENTS:
                self.add_json(f"{path}.event({inner['kind']})", inner)
            elif key == "facts" and (owner := value.get("topic", value.get("name"))) in WITH_FACTS:
                self.add_json(f"{path}.facts({owner})", inner)
            elif key not in NOT_ENTERED:
                self.add_json(f"{path}.{key}", inner)

    def wait_for_status(self, code: int, host: Host) -> None:
        wait_until(
            lambda: self.run(host, "status").returncode == code,
            2 * START_TIMEOUT,
            lambda: self.run(host, "status").stdout,
        )

    def wait_for_leader(self, host: Host) -> None:
        self.lab.make_leader(host)
        for member in self.lab.hosts:
            self.wait_for_status(0, member)

    # --- HTTP ---

    def browses(self, role: str, host: Host, daemon: str) -> None:
        """Ask for every path that the answer to an unknown path names."""
        known = re.findall(r"(?<!\S)/\S*", _request(host, daemon, "GET", "/unknown")[2])
        for path in (*known, "/unknown"):
            for method in ("GET", "HEAD", "OPTIONS", "POST"):
                status, kind, body = _request(host, daemon, method, path)
                thing = f"http {daemon} {method} {path}"
                self.listing.add(thing, f"{status} on {role}", kind)
                if method == "GET" and path in {"/leader", "/health", "/ready"}:
                    self.listing.add(thing, f"{status} says {body.strip()}")
                if method == "GET" and kind == "application/json":
                    self.add_json(f"json {daemon} {path} ", json.loads(body))

    def add_environment(self, of: str, file: Path) -> None:
        for name in re.findall(rb"(?:^|\0)(HADELECT_\w+)=", file.read_bytes()):
            self.listing.add(f"environment of {of}", name.decode())


def _values_in(text: str) -> list:
    """The output is one JSON value, or has one on each line."""
    try:
        return [json.loads(text)]
    except ValueError:
        return [json.loads(line) for line in text.splitlines()]


def _request(host: Host, daemon: str, method: str, path: str) -> tuple[int, str, str]:
    with socket_to(host, "127.0.0.1", PORTS[daemon]) as link:
        connection = http.client.HTTPConnection("127.0.0.1", PORTS[daemon])
        connection.sock = link
        connection.request(method, path)
        answer = connection.getresponse()
        return answer.status, answer.headers.get_content_type(), answer.read().decode()


# --- The story ---


def set_up(user: User) -> None:
    first, second, witness = (host.address for host in user.lab.hosts)
    init = f"init --root new --scheduler '/bin/sleep 9' --members {first},{second}"
    init += f" --witness {witness}"
    user.types("on a new machine", user.first, f"{init} --dry-run", init, "init --root other")
    user.types("after `init`", user.first, f"{init} --set HAD_POOL=other")
    carried = f"new/etc/hadelect/carry/{second}.json"
    user.types("on a new machine", user.second, f"init --root other --from {carried}")
    conf = user.home / "new/etc/hadelect/hadelect.conf"
    tls = [f"HAD_TLS_{one.upper()} = {conf.parent}/tls/{one}.pem" for one in ("cert", "key", "ca")]
    with conf.open("a") as file:
        print("", f"HAD_STATE_DIR = {user.home}/new", *tls, sep="\n", file=file)
    certs = ("certs list", "certs issue 10.77.0.9 --client", "certs renew", "certs install missing")
    user.types("after `init`", user.first, *certs, config=conf)


def before_the_start(user: User) -> None:
    host = user.first
    user.types("mistyped", host, "nonsense", "status --nonsense", "pause", "history --since then")
    user.types("without a daemon", host, "status", "leader", "explain", "history", "lost")
    user.types("without a daemon", host, "check config", "check pool", "monitor", "drill --yes")
    user.types("without a daemon", host, "handover", "reload", "member list", "state list")
    user.types("without a daemon", host, "replay", "lock create --reason r", "state backup b.tar")
    user.types("without a daemon", host, "help", "help no_leader", "help status", "help nonsense")
    wrong = user.home / "wrong.conf"
    wrong.write_text(f"{host.config.read_text()}HAD_LEASE_DURATION = soon\n")
    commands = ("had", "replication", "check config", "check pool", "drill --yes", "monitor")
    user.types("with a mistake in the file", host, *commands, config=wrong)
    user.types("without a file", host, "check config", config=user.home / "missing.conf")
    user.types("with a toy scheduler", host, "demo --for 1 --set HAD_PRESET=default")


def without_a_leader(user: User) -> None:
    user.first.start_replication()
    user.first.start()
    user.wait_for_status(2, user.first)
    user.types("without a leader", user.first, "status", "leader", "explain", "check pool")
    user.types("without a leader", user.first, "handover", "restart")


def healthy(user: User) -> None:
    first, when = user.first, "in a healthy pool"
    user.witness.start()
    user.second.start_replication()
    user.lab.wait_for_leader()  # So the pool begins with the state of the first head node.
    user.second.start()
    user.lab.switch_to_long_lease()
    user.wait_for_leader(first)
    user.types(when, first, "status", "leader", "explain", "explain SECOND", "check pool", "lost")
    user.types(when, first, "member list", "member apply --dry-run", "monitor --test")
    user.types(when, first, "member remove WITNESS --dry-run", "handover --dry-run", "retry SECOND")
    user.types(when, first, "member add 10.77.0.9:51450 --witness --force --dry-run")
    user.types(when, first, "member replace WITNESS 10.77.0.9:51450 --force --dry-run")
    user.types(when, first, "member force --lost SECOND --dry-run --reason r")
    user.types(when, first, "handover --to WITNESS", "drain nobody", "resume", "state show 1.999")
    user.types(when, first, "state accept --accept-loss --reason r")
    user.types("on a standby", user.second, "state adopt --reason r")
    for role, host in (("the leader", first), ("a standby", user.second)):
        user.browses(role, host, "had")
        user.browses(role, host, "replication")
    user.browses("a witness", user.witness, "had")
    user.add_environment("the scheduler", Path(f"/proc/{first.pid(Part.CONTROLLEE)}/environ"))


def moves(user: User) -> None:
    first, when = user.first, "in a healthy pool"
    user.types(when, first, "drill --yes --stay 1")
    user.wait_for_leader(first)
    (state,) = user.types(when, first, "state list")
    user.names["VERSION"] = "{term}.{sequence}".format(**state["versions"][0]["version"])
    user.names["COPY"] = Path(state["asides"][0]["path"]).name
    user.types(when, first, "state show VERSION", "state restore COPY --yes --reason r")
    user.wait_for_leader(first)
    user.types(when, first, "state forget COPY --reason r", "restart")
    user.wait_for_leader(first)
    user.types(when, first, "state backup b.tar", "state backup missing/b.tar")
    user.types(when, first, "state restore missing.tar --yes --reason r")
    user.types(when, first, "state restore b.tar --yes --reason r")
    user.wait_for_leader(first)
    (state,) = user.types(when, first, "state list")
    user.names["COPY"] = Path(state["asides"][0]["path"]).name
    user.types(when, first, "state forget COPY --pool --reason r")
    user.types(when, first, "handover --to SECOND --reason r")
    user.wait_for_leader(user.second)


def maintenance(user: User) -> None:
    leader = user.second
    for when, begin, end in (
        ("with a drained standby", "drain FIRST --reason r", "undrain FIRST"),
        ("in a pause", "pause --for 1h --reason r", "resume"),
        ("while disabled", "disable --reason r", "enable"),
    ):
        user.types("in a healthy pool", leader, begin)
        user.wait_for_status(1, leader)
        user.types(when, leader, "status", "check pool", "handover", end)
        user.wait_for_status(0, leader)
    for when, value in (("after an edit", "11"), ("with a mistake in the file", "soon")):
        with user.witness.config.open("a") as file:
            file.write(f"HAD_HOOK_TIMEOUT = {value}\n")
        user.types(when, user.witness, "reload")


def standby_is_down(user: User) -> None:
    leader, when = user.second, "without a standby"
    user.listing.add("exit code of `had`, after SIGTERM", str(user.first.end()))
    user.first.replication.terminate()
    code = user.first.replication.wait(START_TIMEOUT)
    user.listing.add("exit code of `replication`, after SIGTERM", str(code))
    user.wait_for_status(1, leader)
    user.types(when, leader, "status", "explain FIRST", "check pool", "handover", "member list")
    user.types(when, leader, "history --pool", "history --moves", "monitor --since 1h", "replay")
    user.types("on a stopped member", user.first, "history")
    user.browses("the leader", leader, "had")
    for file in user.home.glob("environment of *"):
        user.add_environment(file.name.split()[-1], file)
