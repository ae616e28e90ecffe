"""A program's surroundings differ from those of a plain unit only as the manual says."""

import re
from pathlib import Path

import pytest

from tests.real import manual
from tests.real.machines import Site

# Each line has the name of an observation and its value.
PROGRAM = r"""#!/bin/bash
{
    env | sed 's/^INVOCATION_ID=.*/INVOCATION_ID=set/; s/=/: /'
    grep -E '^(Umask|[UG]id|Groups|Sig(Blk|Ign)|Cap|NoNew|Seccomp:|Cpus_allowed:)' /proc/self/status
    sed -E 's/ {2,}/: /' /proc/self/limits
    echo "directory: $(pwd)"
    echo "scheduling: $(ps -o cls=,nice= $$) $(ionice) $(cat /proc/self/oom_score_adj)"
    echo "timer slack: $(cat /proc/self/timerslack_ns)"
    echo "leads its session: $(( $(ps -o sid= $$) == $$ ))"
    echo "descriptors: $(ls /proc/self/fd | xargs)"
    echo "input: $(readlink /proc/$$/fd/0)"
    echo "output: $(readlink /proc/$$/fd/2 | tr -d 0-9)"
    echo "parent: $(ps -o comm= $PPID)"
    echo "other processes: $(pgrep -c systemd-journal)"
    echo "systemctl: $(systemctl is-active systemd-journald 2>&1)"
    echo "own unit: $(grep -o '[^/]*service' /proc/self/cgroup | tail -n 1)"
    echo "boot: $(cat /proc/sys/kernel/random/boot_id)"
    for kind in /proc/self/ns/*; do echo "namespace ${kind##*/}: $(readlink $kind)"; done
} > /tmp/seen.new
mv /tmp/seen.new /tmp/seen
exec sleep infinity
"""
# The words with which the manual's table names each difference. A variable is named by itself.
IN_THE_TABLE = {
    "timer slack": "timer slack",
    "output": "output is a pipe",
    "parent": "parent process",
    "other processes": "`pgrep`",
    "systemctl": "No data available",
    "own unit": "unit is inactive",
    "boot": "`boot_id`",
    "namespace mnt": "the scheduler's mounts",
    "namespace pid": "pid file",
    "namespace pid_for_children": "pid file",
}
CONF = "HAD_LIST = cm1:51450\nHAD_ALLOW_INSECURE = true\nHAD_CONTROLLEE = APP\nAPP = /opt/app\n"


@pytest.fixture
def head(root, package, tmp_path):
    site = Site(tmp_path, root, ["cm1"])
    with site.running():
        manual.install(site.machines, package)
        yield site.machines[0]


def observations(head):
    head.wait_for("test -e /tmp/seen")
    lines = head.sh("cat /tmp/seen; rm /tmp/seen").splitlines()
    return {name: value.split() for name, _, value in (line.partition(":") for line in lines)}


def table_of_manual():
    page = (Path(__file__).parents[2] / "docs/admin/your-own-program.md").read_text()
    section = page.partition("## How the surroundings differ")[2].partition("\n## ")[0]
    return "\n".join(re.findall(r"^\|.*", section, re.MULTILINE))


@pytest.mark.parametrize("user", ["", "app"], ids=["root", "another user"])
def test_every_difference_is_in_the_manual(head, user):
    head.write("/opt/app", PROGRAM)
    head.write("/etc/systemd/system/app.service", f"[Service]\nExecStart=/opt/app\nUser={user}\n")
    head.write("/etc/hadelect/hadelect.conf", f"{CONF}APP_USER = {user}\n")
    head.sh("useradd -m app; chmod +x /opt/app; systemctl start app")
    plain = observations(head)
    head.sh("hadelect activate --unit app")
    ours = observations(head)

    differing = {name for name in {*plain, *ours} if plain.get(name) != ours.get(name)}
    assert "parent" in differing
    table = table_of_manual()
    words = {name: IN_THE_TABLE.get(name, f"`{name}`") for name in differing}
    words |= {name: "`HADELECT_*`" for name in differing if name.startswith("HADELECT_")}
    unlisted = [name for name in differing if words[name] not in table]
    assert not {name: (plain.get(name), ours.get(name)) for name in unlisted}
