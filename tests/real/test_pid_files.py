"""Debian's nginx, Squid and PostgreSQL have pid files, and tools that signal the pid in them.

Each is started in several of the ways in which people start it. If the program is not the process
that hadelect has started, its tools run in the scheduler's namespaces, as the manual says.
"""

import json
import secrets
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.real import manual, packages
from tests.real.machines import Machine, Site, on_all

PAGE = "your-own-program.md"
SCRIPT = "/usr/local/sbin/start-it"
INSTALL = """
DEBIAN_FRONTEND=noninteractive apt-get install -qq /shared/programs/*.deb
systemctl disable nginx squid postgresql
systemctl kill --signal=KILL squid || true
systemctl stop nginx squid postgresql 'postgresql@*'
"""
DATA = "/var/lib/postgresql/17/main"
PG_CTL = f"runuser -u postgres -- /usr/lib/postgresql/17/bin/pg_ctl -D {DATA}"
POSTGRES = "/usr/lib/postgresql/17/bin/postgres -D /etc/postgresql/17/main"


@dataclass(frozen=True)
class Way:
    """One way to start a program: a command, or the text of a script."""

    command: str = SCRIPT
    script: str = ""
    user: str = ""
    is_forked: bool = False  # The program is not the process that hadelect has started.


@dataclass(frozen=True)
class Program:
    name: str
    pid_file: str
    setting: str  # A command that writes $WORD into the configuration.
    request: str  # A command whose output has that word, once the program has read it.
    reload: str
    ways: tuple[Way, ...]
    log: str = ""  # A file that the package's rule of logrotate replaces, with a signal.
    state: str = ""
    unit: str = ""  # The packaged unit, if its name is not the program's.

    @property
    def hadelect(self) -> str:
        return f"hadelect --pool-name {self.name}"


PROGRAMS = (
    Program(
        "nginx",
        "/run/nginx.pid",
        'echo "server { listen 81; return 200 $WORD; }" > /etc/nginx/conf.d/word.conf',
        "wget -qO- --content-on-error http://127.0.0.1:81/",
        "nginx -s reload",
        (
            Way(script="nginx -t -q\nexec nginx -g 'daemon off;'"),
            Way(script="su -c \"nginx -g 'daemon off;'\"", is_forked=True),
        ),
        log="/var/log/nginx/access.log",
    ),
    Program(
        "squid",
        "/run/squid.pid",
        'echo "visible_hostname $WORD" > /etc/squid/conf.d/word.conf',
        "wget -qO- --content-on-error http://127.0.0.1:3128/",
        "squid -k reconfigure",
        (
            Way("/usr/sbin/squid --foreground -sYC"),
            Way(script="squid --foreground -sYC", is_forked=True),
        ),
        log="/var/log/squid/access.log",
    ),
    Program(
        "postgresql",
        f"{DATA}/postmaster.pid",
        "echo \"story.word = '$WORD'\" > /etc/postgresql/17/main/conf.d/word.conf",
        "runuser -u postgres -- psql -Atc 'show story.word'",
        f"{PG_CTL} status && {PG_CTL} reload",
        (
            Way("/usr/bin/pg_ctlcluster --foreground 17 main start", user="postgres"),
            Way(script=f"exec setpriv --reuid=postgres --regid=postgres --init-groups {POSTGRES}"),
            Way(script=f"exec runuser -u postgres -- {POSTGRES}", is_forked=True),
        ),
        state=DATA,
        unit="postgresql@17-main",
    ),
)


@pytest.fixture(scope="module")
def site(root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("pid-files"), root, ("cm1", "cm2", "login"))
    with site.running():
        debs = packages.downloaded(root, "nginx", "squid", "postgresql", "logrotate")
        shutil.copytree(debs, site.shared / "programs")
        on_all(site.machines[:2], INSTALL)
        site.machines[1].sh(f"find {DATA} -mindepth 1 -delete")
        manual.install(site.machines, package)
        yield site


class Pool:
    """The pool of one program."""

    def __init__(self, site: Site, program: Program) -> None:
        self.site, self.program = site, program
        self.heads, self.login = site.machines[:2], site.machines[2]
        self.way = program.ways[0]
        self.word = self.change_setting()

    def set_up(self) -> None:
        way, program = self.way, self.program
        self._write_script()
        user = f"--set SCHEDULER_USER={way.user}" if way.user else ""
        state = f"--state {program.state}" if program.state else ""
        init = (
            f"{program.hadelect} init --scheduler '{way.command}' --members cm1,cm2"
            f" --witness login {state} {user}"
        )
        manual.init(self.heads[0], {"cm2": self.heads[1], "login": self.login}, init)
        manual.activate(self.site.machines, "" if program.state else "--here", program.hadelect)
        on_all(self.heads, f"{program.hadelect} activate --unit {program.unit or program.name}")

    def start_next_time(self, way: Way) -> None:
        self.way = way
        self._write_script()
        lines = f"SCHEDULER = {way.command}\nSCHEDULER_USER = {way.user}"
        file = f"/etc/hadelect/pools/{self.program.name}/hadelect.conf"
        edit = f"sed -i -E '/^SCHEDULER(_USER)? *=/d' {file}; echo '{lines}' >> {file}"
        on_all(self.heads, f"{edit}; {self.program.hadelect} reload")

    def _write_script(self) -> None:
        for head in self.heads:
            head.write(SCRIPT, f"#!/bin/sh\n{self.way.script}\n")
            head.sh(f"chmod +x {SCRIPT}")

    def change_setting(self) -> str:
        self.word = f"word{secrets.token_hex(4)}"
        on_all(self.heads, f"WORD={self.word}; {self.program.setting}")
        return self.word

    def order(self, command: str) -> None:
        self.login.sh(f"{self.program.hadelect} {command}")

    def wait_for_scheduler(self) -> tuple[Machine, int]:
        """Wait until the pool is healthy. Return the leader, and the pid that `status` shows."""
        file = f"/run/{self.program.name}.json"
        self.login.wait_for(f"{self.program.hadelect} status --format json > {file}")
        members = json.loads(self.login.sh(f"cat {file}"))["members"]
        ((head, pid),) = [
            (head, pid)
            for head, member in zip(self.heads, members, strict=False)
            if (pid := (member.get("controllee") or {}).get("pid"))
        ]
        self.wait_for_answer(head)
        return head, pid

    def wait_for_answer(self, head: Machine) -> None:
        head.wait_for(f"{self.program.request} | grep {self.word}")

    def written_pid(self, head: Machine) -> int:
        return int(head.sh(f"head -n 1 {self.program.pid_file}"))


def check_tools(pool: Pool) -> Machine:
    """Reload the program and rotate its log, which must not restart it. Return the leader."""
    program, (head, pid) = pool.program, pool.wait_for_scheduler()
    written, inside = pool.written_pid(head), ""
    print(f"{program.name} on {head}: status shows {pid}, and the pid file has {written}")
    if pool.way.is_forked:
        head.sh(f"test ! -e /proc/{written}")
        head.sh(program.reload, code=None)
        inside = manual.documented(PAGE, "nsenter --target PID --pid --mount")
    else:
        assert written == pid

    def run(tool: str) -> None:
        head.sh(f"{inside.replace('PID', str(pid))} sh -ec {shlex.quote(tool)}")

    pool.change_setting()
    run(program.reload)
    pool.wait_for_answer(head)
    if program.log:
        head.wait_for(f"test -s {program.log}")
        run(f"logrotate --force --wait-for-state-lock /etc/logrotate.d/{program.name}")
        head.wait_for(f"{program.request}; test -s {program.log}")
    assert pool.written_pid(head) == written
    return head


def kill_restart_and_hand_over(pool: Pool) -> None:
    head, pid = pool.wait_for_scheduler()
    stale = pool.written_pid(head)
    head.sh(f"kill -KILL {pid}")
    head.wait_for(f'[ "$(head -n 1 {pool.program.pid_file})" -ne {stale} ]')
    assert check_tools(pool) is head
    # Squid needs 30 s to stop, so hadelect kills it, and its pid file stays once more.
    pool.order("restart")
    assert check_tools(pool) is head
    pool.order("handover")
    assert check_tools(pool) is not head


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.name)
def test_the_program_always_starts_again_and_its_tools_reach_it(
    site: Site, program: Program
) -> None:
    pool = Pool(site, program)
    pool.set_up()
    kill_restart_and_hand_over(pool)
    for way in program.ways[1:]:
        pool.start_next_time(way)
        pool.order("restart")
        kill_restart_and_hand_over(pool)
    units = f"hadelect-had@{program.name} hadelect-replication@{program.name}"
    on_all(site.machines, f"systemctl stop {units}")
