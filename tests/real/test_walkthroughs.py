"""Types the README and each transcript, and compares what the machines print with the page.

With HADELECT_RECORD=1, the real output is written into the page instead.
"""

import os
import re
import shlex
import shutil
import subprocess
import textwrap
import time
from collections.abc import Callable
from pathlib import Path
from subprocess import PIPE, STDOUT

import pytest

from tests.e2e.prometheus_server import program
from tests.real import firewall, get_htcondor, manual, slurm, torque
from tests.real.machines import Machine, Site, journals_shown, on_all
from tests.real.packages import CHECKOUT
from tests.real.walkthrough import Block, Command, Power, agrees, on_screen, recorded, steps_of
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated

README, IN_README = CHECKOUT / "README.md", "../../README.md"
RECORDS = bool(os.environ.get("HADELECT_RECORD"))
PATIENCE_SECONDS, PAUSE_SECONDS = 120, 4  # The limit and the pause for "repeat until" blocks.


def give_root_ssh(machines: list[Machine]) -> None:
    """Let root on the first machine log in to all machines."""
    first = machines[0]
    hosts = " ".join(f"{machine} {machine.full_name}" for machine in machines)
    on_all(machines, "mkdir -p -m 700 /root/.ssh; systemctl enable --now ssh")
    first.sh(f"cd /root/.ssh; ssh-keygen -qN '' -f id_ed25519; ssh-keyscan {hosts} > known_hosts")
    for machine in machines:
        machine.write("/root/.ssh/authorized_keys", first.sh("cat /root/.ssh/id_ed25519.pub"))


class TranscriptReader:
    """Types one page. It goes on after a difference, so that one run shows all of them."""

    def __init__(self, site: Site) -> None:
        self._machines = {machine.name: machine for machine in site.machines}
        self.outputs: list[tuple[Command, list[str]]] = []
        self.faults: list[str] = []

    def do(self, step: Block | Power) -> None:
        if isinstance(step, Block):
            if not step.is_local:
                self._type_block(step)
        elif step.is_on:
            self._machines[step.machine].boot()
        else:
            self._machines[step.machine].power_off()

    def _type_block(self, block: Block) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            faults: list[str] = []
            outputs = [(command, self._type(command, faults)) for command in block.commands]
            last, real = outputs[-1]
            if block.until and block.until not in "\n".join(real):
                faults.append(f"line {last.line}: `{last.text}` does not show {block.until}")
            if not (faults and block.until) or time.monotonic() > deadline:
                break
            time.sleep(PAUSE_SECONDS)
        self.outputs += outputs
        self.faults += faults

    def _type(self, command: Command, faults: list[str]) -> list[str]:
        """Return what the command shows on a terminal, and append what is wrong to `faults`."""
        typed = shlex.quote(f"cd {command.directory}; {command.text}")
        terminal = f"env SHELL=/bin/bash COLUMNS=100 NO_COLOR=1 script -qec {typed} /dev/null"
        words = self._machines[command.machine].command(f"runuser -u {command.user} -- {terminal}")
        done = subprocess.run(
            words, input=b"", stdout=PIPE, stderr=STDOUT, timeout=300, check=False
        )
        real = on_screen(done.stdout.decode())
        print(f"{time.strftime('%X')} {command.machine}# {command.text}", *real, sep="\n")
        where = f"line {command.line}: `{command.text}`"
        if done.returncode != command.code:
            faults.append("\n".join([f"{where} exits with {done.returncode}:", *real]))
        elif not RECORDS and not agrees(command.shown, real):
            faults.append("\n".join([f"{where} prints something else:", *real]))
        return real


def follow(page: Path, site: Site, look: Callable[[], None]) -> None:
    """Type the page, and call `look` all the while."""
    text, reader = page.read_text(), TranscriptReader(site)
    with journals_shown(site.machines):
        try:
            with repeated(look, LOOK_SECONDS * 5):
                for step in steps_of(text):
                    reader.do(step)
        finally:
            if RECORDS:
                page.write_text(recorded(text, reader.outputs))
        assert not reader.faults, "\n\n".join([page.name, *reader.faults])


def follow_transcript(name: str, site: Site, package: Path, scheduler: str) -> None:
    """Type the transcript, and assert that its `sleep` job starts once and keeps running."""
    *heads, login = site.machines
    shutil.copy(package, heads[0].path("/root"))
    give_root_ssh(site.machines)
    schedulers, long_jobs = Schedulers(heads, scheduler), set[int]()

    def look() -> None:
        schedulers.look()
        long_jobs.update(login.pids_of("sleep"))

    try:
        follow(CHECKOUT / f"tests/real/transcripts/{name}.md", site, look)
    finally:
        schedulers.assert_no_overlap()
    assert len(long_jobs) == 1
    assert long_jobs == set(login.pids_of("sleep"))


def leaders_by_prometheus(machine: Machine) -> str:
    """Run Prometheus with the manual's configuration, and ask it who leads."""
    page = (CHECKOUT / "docs/admin/monitor.md").read_text()
    (config,) = re.findall(r" +rule_files:.*?\n\n", page, re.DOTALL)
    machine.write("/root/prometheus.yml", textwrap.dedent(config).replace("login", "cm3"))
    for name in ("prometheus", "promtool"):
        shutil.copy(program(name), machine.site.shared)
    machine.sh(f"""
        cp {manual.DEPLOY}/prometheus/hadelect.rules.yml /root
        systemd-run /shared/prometheus --config.file /root/prometheus.yml \\
            --storage.tsdb.path /root/data""")
    ask = "/shared/promtool query instant http://localhost:9090"
    machine.wait_for(f"{ask} 'sum(up) == 3' | grep 3", 120)
    return machine.sh(f"{ask} 'hadelect_is_leader == 1'")


def test_the_readme_works_as_shown(root: Path, package: Path, tmp_path: Path) -> None:
    site = Site(tmp_path, root, ("cm1", "cm2", "cm3"))
    with site.running():
        (had,) = firewall.documented_ports(IN_README, "port 51450, by TCP and by UDP")
        http = firewall.documented_ports(IN_README, "TCP port 9460")
        firewall.allow(site.machines, [had, had.replace("tcp", "udp"), *http, "tcp dport 22"])
        for machine in site.machines:
            shutil.copy(package, machine.path("/root"))
        install = manual.documented(IN_README, "apt-get install ./hadelect_*.deb")
        on_all(site.machines, f"cd /root; {install}")
        give_root_ssh(site.machines)
        programs = Schedulers(site.machines, "sleep")
        try:
            follow(README, site, programs.look)
            follow(CHECKOUT / "tests/real/transcripts/after-readme.md", site, programs.look)
        finally:
            programs.assert_no_overlap()
        assert programs.running() == site.machines[:1]
        leaders = leaders_by_prometheus(site.machines[2])
        assert re.findall('instance="(.*?)"', leaders) == ["cm1:9460"]


def test_the_slurm_transcript_works_as_shown(root: Path, package: Path, tmp_path: Path) -> None:
    site = Site(tmp_path, root, slurm.NAMES)
    with site.running():
        on_all(site.machines, "useradd --create-home --uid 2000 alice")
        slurm.SlurmCluster(site).start(slurm.ONE_CONTROLLER, controllers=1)
        follow_transcript("slurm", site, package, "slurmctld")


def test_the_htcondor_transcript_works_as_shown(root: Path, package: Path, tmp_path: Path) -> None:
    site = Site(tmp_path, root, get_htcondor.NAMES)
    with site.running():
        get_htcondor.start(site.machines)
        firewall.allow(site.machines, ["tcp dport 22"])  # The page requires ssh.
        follow_transcript("htcondor", site, package, "condor_negotiator")


@pytest.mark.skipif(not torque.INSTALLATION, reason=torque.NOT_INSTALLED)
def test_the_torque_transcript_works_as_shown(root: Path, package: Path, tmp_path: Path) -> None:
    site = Site(tmp_path, root, torque.NAMES)
    with site.running():
        torque.TorqueCluster(site).start(shares_state=False)
        follow_transcript("torque", site, package, "pbs_server")
