"""The commands that block and free the scheduler's own unit, typed on a made-up machine.

tests/real/test_own_unit.py types them with systemd.
"""

import subprocess
from pathlib import Path

import pytest

from hadelect.config.model import Address, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.core.texts import pool_name
from hadelect.had.own_unit_check import warning_for
from hadelect.schedulers import machine
from hadelect.schedulers.own_unit import OwnUnit, blocked_units
from hadelect.schedulers.unit_files import UnitFiles
from tests.had.members import config_of

LOCAL, PACKAGED = "etc/systemd/system", "usr/lib/systemd/system"
AT_BOOT = f"{LOCAL}/multi-user.target.wants/slurmctld.service"
INSTALL = "[Install]\nWantedBy=multi-user.target\n"
# Like the real one, this `systemctl disable` deletes every link to the unit.
SYSTEMCTL = """systemctl() {
    case $1 in
    disable) find . -type l -lname "*/$2.service" -delete ;;
    unmask) rm etc/systemd/system/$2.service ;;
    esac
}
"""


class Host:
    def __init__(self, root: Path) -> None:
        self.root, self.program = root, root / "opt/slurm/sbin/slurmctld"
        self.write("opt/slurm/sbin/slurmctld", "").chmod(0o755)

    def write(self, name: str, text: str) -> Path:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)
        return self.root / name

    def link(self, name: str, target: Path | str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).symlink_to(target)

    def install(self, place: str, name: str = "slurmctld", more: str = "") -> Path:
        text = f"[Service]\nExecStart={self.program} -D\n{more}\n{INSTALL}"
        file = self.write(f"{place}/{name}.service", text)
        if place not in {LOCAL, PACKAGED}:
            self.link(f"{LOCAL}/{name}.service", file)
        return file

    def unit(self, name: str = "slurmctld") -> OwnUnit:
        return OwnUnit(name, UnitFiles(self.root))

    def type(self, commands: list[str]) -> None:
        subprocess.run(["sh", "-ec", SYSTEMCTL + "\n".join(commands)], cwd=self.root, check=True)

    def links(self) -> dict[Path, Path]:
        return {path: path.readlink() for path in self.root.rglob("*") if path.is_symlink()}

    def warning(self, *argv: object) -> str:
        me = Address("localhost:1", "localhost", 1)
        conf = (("SLURM_CONF", str(self.write("slurm.conf", "ClusterName=ours\n"))),)
        spec = ControlleeSpec("X", tuple(map(str, argv)), conf)
        config = replace(config_of(me, (me,), self.root), controllee=spec)
        return warning_for(config, UnitFiles(self.root))


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path.resolve())


@pytest.mark.parametrize("place", [PACKAGED, LOCAL, "opt/it's here"])
def test_a_unit_is_blocked_and_freed_wherever_its_file_lies(host: Host, place):
    file = host.install(place)
    host.link(f"{LOCAL}/alias.service", file)
    host.link(f"{LOCAL}/site.target.wants/slurmctld.service", file)
    by_hand = host.links()
    host.link(AT_BOOT, file)
    assert host.unit().can_start
    host.type([*host.unit("alias").block(), *host.unit("alias").disable()])
    assert not host.unit().can_start
    assert host.links() == by_hand
    assert host.unit().disable() == []
    host.type(host.unit().unblock())
    assert host.unit().can_start


@pytest.mark.parametrize(
    ("link", "commands"), [("S01", ["systemctl disable slurmctld"]), ("K01", [])]
)
def test_a_service_with_only_an_init_script_is_disabled(host: Host, link, commands):
    host.write("run/systemd/generator.late/slurmctld.service", "[Service]\n")
    host.link(f"etc/rc3.d/{link}slurmctld", "../init.d/slurmctld")
    assert host.unit().disable() == commands


def test_a_stop_is_refused_only_after_our_own_stop(host: Host):
    host.install(PACKAGED)
    commands = host.unit().block_and_stop()
    stop = commands.index("systemctl stop slurmctld")
    for _ in range(2):  # The second round finds the refusal of the first.
        host.type(commands[:stop])
        assert host.unit().is_blocked
        assert not host.unit().refuses_stop
        host.type(commands[stop:])
        assert host.unit().refuses_stop


def test_the_variables_are_read_as_systemd_reads_them(host: Host):
    file = host.install(PACKAGED, more=r"""Environment=A=x\x20y 'B=\'1\'' C=\\s""")
    host.link(f"{LOCAL}/alias.service", file)
    host.write(f"{LOCAL}/alias.service.d/site.conf", "[Service]\nEnvironment=D=4\n")
    variables = UnitFiles(host.root).variables_of("slurmctld.service")
    assert variables == {"A": "x y", "B": "'1'", "C": "\\s", "D": "4"}


def test_the_mask_of_an_earlier_release_is_enough_and_is_removed(host: Host):
    host.install(PACKAGED)
    host.link(f"{LOCAL}/slurmctld.service", "/dev/null")
    assert not host.unit().can_start
    host.type(host.unit().unblock())
    assert host.unit().can_start


def test_a_mask_that_ends_with_the_next_boot_is_not_enough(host: Host):
    host.install(PACKAGED)
    host.link("run/systemd/system/slurmctld.service", "/dev/null")
    assert host.unit().can_start


def test_an_enabled_unit_is_an_obstacle_unless_it_is_blocked(host: Host, monkeypatch):
    monkeypatch.setattr(machine, "ROOT", host.root)
    file = host.install(LOCAL)
    assert not list(machine.enabled_unit_obstacles("slurmctld"))
    host.link(AT_BOOT, file)
    assert "hadelect activate" in next(machine.enabled_unit_obstacles("slurmctld")).text
    host.type(host.unit().block())
    assert not list(machine.enabled_unit_obstacles("slurmctld"))


@pytest.mark.parametrize("name", ["slurmctld", "controller"])
def test_the_warning_names_the_command_until_the_unit_is_blocked(host: Host, name):
    host.install(LOCAL, name)
    assert f"`hadelect activate --unit {name}`" in host.warning(host.program)
    host.type(host.unit(name).block())
    assert not host.warning(host.program)


def test_a_unit_with_the_usual_name_may_start_a_script(host: Host):
    host.write(f"{LOCAL}/slurmctld.service", "[Service]\nExecStart=/opt/site/start\n")
    assert host.warning(host.program)


def test_the_unit_of_another_cluster_causes_no_warning(host: Host):
    other = host.write("other.conf", "ClusterName=other\nStateSaveLocation=/other\n")
    host.install(LOCAL, more=f"Environment=SLURM_CONF={other}")
    assert not host.warning(host.program)


def test_a_chore_with_the_same_program_causes_no_warning(host: Host):
    host.write(f"{LOCAL}/tidy.service", f"[Service]\nExecStart={host.program} --tidy\n")
    assert not host.warning(host.program)


def test_a_pool_knows_only_the_units_that_it_has_blocked(host: Host, monkeypatch):
    host.type(host.unit("ours").block())
    monkeypatch.setattr(pool_name, "_chosen", "other")
    host.type(host.unit("theirs@a").block())
    assert [one.name for one in blocked_units(UnitFiles(host.root))] == ["theirs@a.service"]


def test_a_unit_that_hadelect_starts_causes_no_warning(host: Host):
    host.install(LOCAL)
    assert not host.warning()


def test_a_general_program_is_known_by_its_arguments(host: Host):
    host.write(f"{LOCAL}/nap.service", "[Service]\nExecStart=/bin/sleep 5\n")
    assert host.warning("/bin/sleep", 5)
    assert not host.warning("/bin/sleep", 6)
