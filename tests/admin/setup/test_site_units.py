"""The steps for the units around the scheduler's unit, typed into a shell on a made-up machine.

tests/real/test_activate.py types them with systemd.
"""

import subprocess
from pathlib import Path

import pytest

from hadelect.admin.setup.dependents import Advice
from hadelect.admin.setup.pool import settings_with_config_d
from hadelect.admin.setup.site_settings import advice_on_units
from hadelect.config.load import controllee_of
from hadelect.core.texts import pool_name
from hadelect.schedulers.own_unit import OwnUnit
from hadelect.schedulers.recipe import Recipe
from hadelect.schedulers.unit_files import RELOAD, UnitFiles
from tests.support.processes import write_script

LOCAL, PACKAGED = "etc/systemd/system", "usr/lib/systemd/system"
OWN = "[Service]\nUser=root\nEnvironment=ARGS=\nExecStart=/bin/queued $ARGS\nNice=1\n"
CONF = "HAD_CONTROLLEE = Q\nQ = /bin/queued\nQ_ENVIRONMENT = OLD=1\n"


class SystemdHost:
    def __init__(self, root: Path) -> None:
        self.root, self.conf = root, root / "etc/hadelect/hadelect.conf"
        self.recipe = Recipe("/bin/queued")
        self.recipe.unit = self.recipe.example = "queued"
        self.write(f"{PACKAGED}/queued.service", OWN)
        (root / LOCAL).mkdir(parents=True)

    def write(self, name: str, text: str) -> Path:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)
        return self.root / name

    def drop_in(self, text: str) -> None:
        self.write(f"{LOCAL}/queued.service.d/site.conf", text)

    @property
    def spec(self):
        return controllee_of(settings_with_config_d(CONF, self.conf), leads=True)

    def advice(self) -> list[Advice]:
        return advice_on_units(self.recipe, self.spec, self.conf, UnitFiles(self.root))

    def type(self, commands) -> None:
        assert all(map(str.isprintable, commands))
        subprocess.run(["sh", "-ec", "\n".join(commands).replace(RELOAD, ":")], check=True)

    def follow_advice(self) -> Advice:
        """Run the commands of the only advice, and assert that no advice is left."""
        (advice,) = self.advice()
        self.type(advice.step.commands)
        assert not self.advice()
        return advice

    def settings(self, unit: str = "hadelect-had.service") -> list[str]:
        return [f"{one.name}={one.value}" for one in UnitFiles(self.root).settings_of(unit)]


@pytest.fixture
def host(tmp_path: Path) -> SystemdHost:
    return SystemdHost(tmp_path.resolve())


@pytest.mark.parametrize(
    ("file", "lines", "left"),
    [
        (f"{LOCAL}/p.service", "Requires=queued.service", []),
        (f"{LOCAL}/p.service", "BindsTo = queued.service\ta.service \r", ["BindsTo=a.service"]),
        (
            f"{LOCAL}/p.service",
            "PartOf=x-queued.service queued.service",
            ["PartOf=x-queued.service"],
        ),
        (
            f"{LOCAL}/p.service",
            "Requires=queued.service\\\n a\\x2d.mount",
            ["Requires=a\\x2d.mount"],
        ),
        (f"{LOCAL}/p.service", "Requires=alias.service", []),
        (f"{PACKAGED}/p.service", "Requisite=queued.service", []),
        (f"{PACKAGED}/p.service.d/a.conf", "Requires=queued.service", []),
        ("run/systemd/generator/p.service", "Requires=queued.service", []),
    ],
)
def test_the_commands_remove_only_the_dependency(host: SystemdHost, file, lines, left):
    (host.root / LOCAL / "alias.service").symlink_to(host.root / PACKAGED / "queued.service")
    path = host.write(file, f"[Unit]\n{lines}\nAfter=queued.service\n")
    before = path.read_bytes()
    assert "p.service" in host.follow_advice().step.text
    assert host.settings("p.service") == [*left, "After=queued.service"]
    assert (path.read_bytes() == before) == (not file.startswith("etc"))


@pytest.mark.parametrize("shown", [r"a\x2db.mount", r'"a\\x2db.mount"'], ids=["rhel-8", "newer"])
def test_a_loaded_unit_keeps_the_backslash_in_its_name(host: SystemdHost, monkeypatch, shown):
    (host.root / "run/systemd/system").mkdir(parents=True)
    write_script(host.root / "systemctl", f"printf %s '{shown} c.service'")
    monkeypatch.setenv("PATH", str(host.root))
    (advice,) = host.advice()
    assert r": a\x2db.mount, c.service." in advice.step.text


def test_units_that_the_block_does_not_harm_are_not_named(host: SystemdHost):
    host.write(f"{LOCAL}/a.service", "[Unit]\nWants=queued.service\n#Requires=queued.service\n")
    host.write(f"{PACKAGED}/b.service", "[Unit]\nRequires=queued.service\n")
    (host.root / LOCAL / "b.service").symlink_to("/dev/null")
    assert not host.advice()


def test_a_unit_may_want_a_local_unit_because_that_is_blocked_too(host: SystemdHost):
    host.write(f"{LOCAL}/queued.service", OWN)
    host.write(f"{LOCAL}/a.service", "[Unit]\nWants=queued.service\n")
    assert not host.advice()


def test_the_drop_in_that_blocks_the_unit_is_no_setting_of_the_site(host: SystemdHost):
    host.type(OwnUnit("queued", UnitFiles(host.root)).block())
    assert not host.advice()


def test_variables_and_the_user_reach_only_the_scheduler(host: SystemdHost):
    own = host.write("etc/hadelect/config.d/zz.conf", "Q_ENVIRONMENT = MINE=1")
    host.drop_in(
        "[Service]\nEnvironment=GONE=1\nEnvironment=\n"
        'Environment=LD_PRELOAD=/a.so "B=it\'s $(X) \\\\n #1"\nUser=nobody\n'
    )
    assert host.follow_advice().is_required
    wanted = {"MINE": "1", "LD_PRELOAD": "/a.so", "B": "it's $(X) \\n #1"}
    assert (dict(host.spec.environment), host.spec.user) == (wanted, "nobody")
    holders = [file for file in own.parent.iterdir() if "/a.so" in file.read_text()]
    assert [(file.name, file.stat().st_mode & 0o777) for file in holders] == [
        ("zz.environment.conf", 0o600)
    ]
    assert not host.settings()


def test_settings_that_could_harm_hadelect_are_named_but_not_copied(host: SystemdHost):
    host.write("etc/proxy", "https_proxy=http://user:word@proxy\n")
    host.drop_in(
        "[Unit]\nRequiresMountsFor=/a\n[Service]\nExecStart=\nExecStart=/bin/queued -v\n"
        "PrivateTmp=yes\nMemoryMax=1G\nEnvironmentFile=/etc/proxy\nEnvironment=H=%H\nRestart=always"
    )
    advice = host.follow_advice()
    for name in ("RequiresMountsFor", "Q_ARGS", "PrivateTmp", "MemoryMax", "/etc/proxy", "=H"):
        assert name in advice.step.text
    assert not advice.is_required
    assert not host.settings()


def test_a_needed_unit_is_wanted_by_the_unit_of_this_pool(host: SystemdHost):
    host.write("etc/secrets", "TOKEN=word\n")
    host.drop_in("[Unit]\nBindsTo=db.service\n[Service]\nEnvironmentFile=/etc/secrets\n")
    (host.root / LOCAL / "queued.service").symlink_to("/dev/null")
    pool_name.choose("b")
    try:
        advice = host.follow_advice()
    finally:
        pool_name.choose("")
    assert advice.is_required
    assert "word" not in str(advice)
    wanted = ["Wants=db.service", "EnvironmentFile=-/etc/secrets"]
    assert (host.settings("hadelect-had@b.service"), host.settings()) == (wanted, [])


def test_a_local_unit_without_a_packaged_one_is_no_cause_to_refuse(host: SystemdHost):
    (host.root / PACKAGED / "queued.service").unlink()
    host.write(f"{LOCAL}/queued.service", f"[Unit]\nRequires=network.target\n{OWN}")
    assert not host.follow_advice().is_required


def test_from_a_unit_that_stays_only_the_settings_of_the_process_are_copied(host: SystemdHost):
    host.recipe.unit, host.recipe.staying_unit = "", "queued"
    host.write(f"{LOCAL}/a.service", "[Unit]\nRequires=queued.service\n")
    host.drop_in("[Unit]\nRequires=db.service\n[Service]\nLimitNOFILE=99999\n")
    host.follow_advice()
    assert host.settings() == ["LimitNOFILE=99999"]


def test_a_known_scheduler_keeps_the_variables_of_its_packaged_unit(host: SystemdHost):
    host.write(f"{PACKAGED}/queued.service", f"{OWN}EnvironmentFile=-/etc/sysconfig/queued\n")
    assert not host.advice()
    host.write("etc/sysconfig/queued", "TZ=UTC\n")
    assert host.follow_advice().is_required
    assert host.settings() == ["EnvironmentFile=-/etc/sysconfig/queued"]


def unknown_program(host: SystemdHost, lines: str) -> None:
    host.recipe.example = ""
    host.write(f"{PACKAGED}/queued.service", f"[Service]\nExecStart=/bin/queued $ARGS\n{lines}\n")


@pytest.mark.parametrize("unit", ["queued", ""], ids=["named", "found by its command"])
def test_an_unknown_program_keeps_the_settings_of_its_packaged_unit(host: SystemdHost, unit):
    unknown_program(host, "User=nobody\nEnvironment=DATA=%S/%p")
    host.recipe.unit = unit
    assert host.follow_advice().is_required
    assert (dict(host.spec.environment)["DATA"], host.spec.user) == ("/var/lib/queued", "nobody")


def test_a_file_of_variables_still_overrides_the_units_default(host: SystemdHost):
    unknown_program(host, "Environment=DATA=/usual\nEnvironmentFile=-/etc/default/%p")
    host.write("etc/default/queued", "DATA=/site\n")
    assert host.follow_advice().is_required
    assert "DATA" not in dict(host.spec.environment)
    assert host.settings() == ["EnvironmentFile=-/etc/default/queued"]


@pytest.mark.parametrize(
    ("line", "is_required"),
    [
        ("WorkingDirectory=/var/lib/queued", True),
        ("StateDirectory=queued", True),
        ("Environment=DATA=/srv/%H", True),
        ('Environment="ARGS=--data /srv"', True),
        ("ExecStart=\nExecStart=/bin/queued --data /srv", True),
        ("ProtectSystem=full", False),
    ],
)
def test_a_setting_that_may_choose_the_files_needs_a_decision(host: SystemdHost, line, is_required):
    unknown_program(host, line)
    (advice,) = host.advice()
    host.type(advice.step.commands)
    assert advice.is_required == bool(host.advice()) == is_required
    host.type([one.partition(": ")[2] for one in advice.step.commands if one.startswith("# Only")])
    assert not host.advice()


def test_a_unit_with_only_the_same_command_needs_no_step(host: SystemdHost):
    unknown_program(host, "Restart=always")
    assert not host.advice()


@pytest.mark.parametrize("line", ["Environment=ARGS=--other", "Type=oneshot"])
def test_another_use_of_the_program_is_not_taken_for_its_unit(host: SystemdHost, line):
    unknown_program(host, f"User=nobody\n{line}")
    host.recipe.unit = ""
    assert not host.advice()
