"""The recipes for one machine work as the README and the manual show them."""

import random
import re
import shlex
import shutil
import socket
import tempfile
from itertools import product
from pathlib import Path

import pytest

from hadelect.config.load import load
from tests.docs.shell import bash_in, descendants, local_blocks
from tests.support import needs
from tests.support.processes import ROOT, children, command_line, command_of, is_alive, write_script
from tests.support.waiting import wait_until

pytestmark = needs.program("bash").mark
PORT_START = re.compile("(?<=:)74[56]")
OWN_NETWORK = needs.Need(
    "user namespaces, ip and pgrep",
    lambda: needs.succeeds(
        "PATH=$PATH:/usr/sbin; pgrep --version;"
        " unshare --map-root-user --net --pid --fork --mount-proc sh -ec"
        " 'mount -t tmpfs tmpfs /run; ip netns add far; ip netns exec far ip link add type veth'"
    ),
)


@pytest.fixture
def clone():
    """A directory with the files that the recipes use. Its path is short enough for a socket."""
    with tempfile.TemporaryDirectory() as name:
        clone = Path(name)
        (clone / "deploy").mkdir()
        shutil.copy(ROOT / "deploy/trial.conf", clone / "deploy")
        (clone / ".venv/bin").mkdir(parents=True)
        write_script(clone / ".venv/bin/hadelect", f'exec {shlex.join(command_line())} "$@"')
        yield clone


def begins_free_ports(start):
    try:
        for member, kind in product("123", (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
            with socket.socket(type=kind) as trial:
                trial.bind(("127.0.0.1", int(f"{start}{member}")))
    except OSError:
        return False
    return True


def on_free_ports(page, config):
    """Replace the trial's ports in the file `config`, and return the page with the same ports."""
    # Other tests take only ports above 10,000.
    free = filter(begins_free_ports, random.SystemRandom().sample(range(200, 1000), 100))
    new = {"745": str(next(free)), "746": str(next(free))}
    config.write_text(PORT_START.sub(lambda old: new[old[0]], config.read_text()))
    return PORT_START.sub(lambda old: new[old[0]], page)


def members_with_a_scheduler(shell):
    return [
        int(command_of(had)[-1].removeprefix("N="))
        for had in children(shell.pid)
        for pid in descendants(had)
        if command_of(pid)[:1] == ["/bin/sleep"]
    ]


def test_the_readmes_pool_elects_fails_over_and_returns_to_its_primary(clone):
    page = on_free_ports((ROOT / "README.md").read_text(), clone / "deploy/trial.conf")
    start, ask, kill, restart, stop = local_blocks(page)
    with bash_in(clone, HOME=str(clone)) as shell:

        def follow(*blocks, scheduler_on):
            for command in (command for block in blocks for command in block.commands):
                if shutil.which("curl") or not command.text.startswith("curl"):
                    shell.follow(command)
            wait_until(lambda: members_with_a_scheduler(shell) == scheduler_on)

        follow(start, ask, scheduler_on=[1])
        wait_until(lambda: shell.type("hadelect status && hadelect history")[0] == 0)
        assert shell.type("hadelect had --set N=1")[0] == 78
        (first,) = (had for had in children(shell.pid) if command_of(had)[-1] == "N=1")
        orphans = list(descendants(first))
        follow(kill, scheduler_on=[2])
        # In place of the README's pause: the orphaned daemon locks its directory until it exits.
        wait_until(lambda: not any(map(is_alive, orphans)))
        _, status = shell.type("hadelect status --set N=1")
        assert "[unreachable]" in str(status)
        assert "had_refused_start" not in str(status), "the second start explains nothing"
        shell.type("jobs")  # An interactive shell forgets a dead job at its next prompt.
        follow(restart, scheduler_on=[1])
        follow(stop, scheduler_on=[])
        assert not list(descendants(shell.pid))
    assert not (clone / "hadelect-trial").exists()


def follow_recipe(shell, command):
    if command.text.endswith("cable down"):  # A human types this only after all members are up.
        wait_until(lambda: shell.type("hadelect status")[0] == 0)
    shell.follow(command)


@pytest.mark.ci
@OWN_NETWORK.mark
def test_the_recipe_gives_a_split_brain_only_in_mode_none(clone):
    none, majority = (ROOT / "docs/admin/split-brain.md").read_text().split("## Mode majority")
    enter, *commands = (command for block in local_blocks(none) for command in block.commands)
    with bash_in(clone, HOME=str(clone)) as shell:
        shell.follow(enter)
        assert shell.type("echo $$") == (0, ["1"]), "the shell is not in its own namespaces"
        for command in commands:
            follow_recipe(shell, command)
        wait_until(lambda: shell.type("hadelect status | grep '^note.*split'")[0] == 0)
        wait_until(lambda: shell.type("grep 'split brain' /run/none/2/log")[0] == 0)

        shell.type("(while true; do pgrep --count sleep; done >/run/counts &)")
        for block in local_blocks(majority):
            for command in block.commands:
                follow_recipe(shell, command)
        assert shell.type("sort -u /run/counts") == (0, ["0", "1"])


def test_the_smallest_configuration_has_a_majority_and_no_warning(tmp_path):
    page = (ROOT / "README.md").read_text()
    section = page.split("# The smallest configuration\n")[1].split("\n#")[0]
    text = "".join(re.findall(r"^    (.*\n)", section, re.MULTILINE))
    for number, host in enumerate(("cm1", "cm2", "login"), start=1):
        text = text.replace(host, f"192.0.2.{number}")
    (tmp_path / "conf").write_text(text)
    config = load(tmp_path / "conf", [f"HAD_STATE_DIR={tmp_path}"], {}, member="192.0.2.1:51450")
    assert (config.arbitration, config.warnings) == ("majority", ())
