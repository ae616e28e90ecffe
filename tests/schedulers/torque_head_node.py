"""hadelect's module for TORQUE on one head node, where torque_stand_in.py replaces TORQUE."""

import contextlib
import subprocess
from pathlib import Path

from hadelect.config.model import Address, CheckSpec, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.core.replication import room
from hadelect.core.vocabulary import Outcome
from hadelect.net.wire import put_facts, take_facts
from hadelect.schedulers import machine
from hadelect.schedulers.table import service_of
from hadelect.schedulers.torque import fitness
from tests.schedulers import torque_stand_in
from tests.support.configs import config_in
from tests.support.processes import SHEBANG

ME = Address("localhost:1", "localhost", 1)
COMMANDS = ("qmgr", "qstat", "qsub", "qterm", "pbsnodes", "momctl")
PROGRAMS = ("pbs_server", "pbs_sched", "trqauthd", *COMMANDS)


class TorqueHeadNode:
    """The module sees only the processes that this head node has started."""

    def __init__(self, home: Path):
        self.home, self.state, self.daemons = home, home / "server_priv", {}
        for name in (
            "bin",
            "proc",
            "etc/systemd/system/multi-user.target.wants",
            "server_priv/jobs",
        ):
            (home / name).mkdir(parents=True)
        text = f"{SHEBANG}\n{Path(torque_stand_in.__file__).read_text()}"
        for name in PROGRAMS:
            (home / "bin" / name).write_text(text)
            (home / "bin" / name).chmod(0o755)
        files = {"server_name": "localhost\n", "nodes": "n1  free\n", "managers": ""}
        files |= {"running": "", "refusing": "", "ordered": "", "settings": ""}
        for name, text in files.items():
            (home / name).write_text(text)
        (self.state / "serverdb").write_text(torque_stand_in.SERVERDB.format(100))
        spec = ControlleeSpec("PBS_SERVER", (str(home / "bin/pbs_server"), "-D", "-d", str(home)))
        config = config_in(home, ME, (ME,))
        self.config = replace(
            config, controllee=spec, scheduler="torque", check=CheckSpec(timeout=40)
        )
        self.service = service_of(lambda: self.config)

    def start(self, *names):
        for name in names:
            daemon = subprocess.Popen([self.home / "bin" / name], stdout=subprocess.PIPE)
            self.daemons[name] = daemon
            with daemon.stdout:
                assert daemon.stdout.readline() == b"up\n"
            (self.home / "proc" / str(daemon.pid)).symlink_to(f"/proc/{daemon.pid}")

    def kill(self, *names):
        for name in names:
            self.daemons[name].kill()
            self.daemons.pop(name).wait()

    def run(self, *words):
        argv = [self.home / "bin" / words[0], *words[1:]]
        return subprocess.run(argv, capture_output=True, text=True, check=False)

    def obstacles(self, *, leads=True):
        return self.service.obstacles(leads=leads, in_doubt=False)

    def probe_with_settings(self, **settings):
        lines = (f"    {name} = {value}\n" for name, value in settings.items())
        (self.home / "settings").write_text("".join(lines))
        assert self.service.ask(leads=True).outcome is Outcome.DONE

    def differs_from(self, **facts):
        own = self.service.facts(leads=False)
        leaders = take_facts(put_facts(tuple((dict(own) | facts).items())))
        return self.service.difference(own, leaders, "head2")


@contextlib.contextmanager
def head_in(home, monkeypatch):
    head = TorqueHeadNode(home)
    monkeypatch.setattr(fitness, "PROCESSES", home / "proc")
    monkeypatch.setattr(machine, "ROOT", home)
    monkeypatch.setattr(room, "AMPLE_BYTES", 0)
    fitness.destination_of.cache_clear()
    try:
        head.start("trqauthd", "pbs_sched", "pbs_server")
        assert head.service.ask(leads=True).outcome is Outcome.DONE
        yield head
    finally:
        head.kill(*head.daemons)
