"""The set-up names each rule of logrotate that would lose the scheduler's log."""

import pytest

from hadelect.admin.setup import log_rules
from hadelect.schedulers.recipe import Recipe
from hadelect.schedulers.slurm.recipe import SlurmRecipe


@pytest.fixture(autouse=True)
def _no_log_rules_of_this_machine():
    """Replaces the fixture of conftest.py, because these tests have their own root."""


def lines_for(root, command, reopen_log=SlurmRecipe.reopen_log, file="logrotate.d/slurm"):
    rule = root / "etc" / file
    rule.parent.mkdir(parents=True)
    rule.write_text(f"/var/log/slurmctld.log {{\n postrotate\n  {command}\n endscript\n}}\n")
    recipe = Recipe("/usr/sbin/slurmctld")
    recipe.unit, recipe.reopen_log = "slurmctld", reopen_log
    advice = list(log_rules.of_scheduler(recipe, root))
    assert all(str(rule) in one.step.text and not one.is_required for one in advice)
    return [line for one in advice for line in one.step.commands]


@pytest.mark.parametrize(
    "command",
    [
        "systemctl reload slurmctld >/dev/null 2>&1 || true",
        "/bin/systemctl kill -s USR2 slurmd slurmctld.service",
        "/sbin/service slurmctld reload",
        "/usr/sbin/invoke-rc.d --quiet slurmctld reconfig >/dev/null",
        "kill -USR2 $(cat /run/slurmctld/slurmctld.pid)",
        "for one in slurmctld slurmdbd; do\nsystemctl kill -s USR2 $one\ndone",
        'systemctl kill -s USR2 \\\n"slurmctld.service"',
        "/etc/init.d/slurmctld reload",
    ],
)
def test_a_rule_that_fails_under_hadelect_gets_the_line_that_works(tmp_path, command):
    assert lines_for(tmp_path, command) == [SlurmRecipe.reopen_log]


@pytest.mark.parametrize(
    "command",
    [
        SlurmRecipe.reopen_log,
        "/usr/sbin/start-stop-daemon -s USR2 --stop -x /usr/sbin/slurmctld -q",
        "# systemctl reload slurmctld",
        "systemctl reload slurmctld-exporter",
        f"systemctl reload slurmdbd\n{SlurmRecipe.reopen_log}",
        "systemctl reload slurmdbd\nendscript\nprerotate\nlogger slurmctld",
    ],
)
def test_other_rules_are_not_named(tmp_path, command):
    assert not lines_for(tmp_path, command)


@pytest.mark.parametrize("included", ["/etc/slurm/rules", "/etc/slurm/rules/log"])
def test_an_included_rule_is_named_once(tmp_path, included):
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/logrotate.conf").write_text(f"include {included}\ninclude /etc\n" * 2)
    assert len(lines_for(tmp_path, "systemctl reload slurmctld", file="slurm/rules/log")) == 1


@pytest.mark.parametrize("name", ["slurm.rpmsave", "slurm.dpkg-old", "slurm~"])
def test_a_file_that_logrotate_ignores_is_not_named(tmp_path, name):
    assert not lines_for(tmp_path, "systemctl reload slurmctld", file=f"logrotate.d/{name}")


def test_an_unknown_program_gets_no_guessed_signal(tmp_path):
    assert lines_for(tmp_path, "systemctl reload slurmctld", "") == ["copytruncate"]
