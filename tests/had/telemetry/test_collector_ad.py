"""The ad by which HTCondor's tools know this member, through a stand-in for condor_advertise."""

import ast
import contextlib
import os
import re
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from hadelect.config.model import Config, ControlleeSpec
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import Name
from hadelect.schedulers.htcondor.collector_ad import (
    AdIdentity,
    CollectorAd,
    had_ad,
    identity_of,
    text_of,
    withdrawal,
)
from tests.core.member import rules_of
from tests.had.members import free_addresses, pool_of, wait_for_stable_leader
from tests.schedulers.condor_tools import install_tool
from tests.support import needs
from tests.support.configs import config_in
from tests.support.waiting import async_wait_until

# This script takes a command and an ad on stdin, as condor_advertise does. The collector is a
# directory with one file for each Name. A file beside that directory makes the script hang or fail.
PROGRAM = """\
#!/bin/sh
set -eu
home=${0%/*}
[ "$1" != -version ] || { echo '$CondorVersion: 25.13.2 2026-08-21 $'; exit; }
ad=$(cat)
name=$(echo "$ad" | sed -n 's/^Name = "\\(.*\\)"$/\\1/p')
[ ! -e "$home/hangs" ] || { echo $$ >>"$home/hung"; exec sleep 1000; }
[ ! -e "$home/fails" ] || { echo "couldn't locate collector: cm1 is not known" >&2; exit 1; }
case $1 in
UPDATE_HAD_AD) echo "$ad" >"$home/new.$$"; mv "$home/new.$$" "$home/ads/$name" ;;
INVALIDATE_HAD_ADS) [ -z "$name" ] || rm "$home/ads/$name" ;;
esac
"""


class Collector:
    def __init__(self, home: Path) -> None:
        self.home = home
        (home / "ads").mkdir(parents=True)
        self.program = home / "condor_advertise"
        self.program.write_text(PROGRAM)
        self.program.chmod(0o755)

    def used(self, config: Config) -> Config:
        return replace(config, advertise=self.program)

    def ads(self) -> list[dict[str, object]]:
        """Return the ads in the order of HAD_LIST."""
        found = [ad_of(path.read_text()) for path in (self.home / "ads").iterdir()]
        return sorted(found, key=lambda ad: int(str(ad["HadIndex"])))

    def active(self) -> list[object]:
        return [ad["HadIsActive"] for ad in self.ads()]


def ad_of(text: str) -> dict[str, object]:
    literals = {"true": "True", "false": "False"}
    pairs = (line.split(" = ", 1) for line in text.splitlines())
    return {name: ast.literal_eval(literals.get(value, value)) for name, value in pairs}


@pytest.fixture
def collector(tmp_path: Path) -> Iterator[Collector]:
    collector = Collector(tmp_path / "collector")
    yield collector
    hung = collector.home / "hung"
    for pid in hung.read_text().split() if hung.exists() else ():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)


@pytest.mark.full
async def test_every_member_has_an_ad_like_that_of_condor_had_until_it_stops(
    tmp_path: Path, collector: Collector
) -> None:
    async with pool_of(tmp_path, 3, collector.used) as pool:
        leader = await wait_for_stable_leader(pool)
        await async_wait_until(
            lambda: collector.active() == [running is leader for running in pool]
        )
        for index, (ad, running) in enumerate(zip(collector.ads(), pool, strict=True)):
            port = running.config.me.port
            assert re.fullmatch(rf"had-{port}@\S+", str(ad["Name"]))
            assert ad["MyType"] == "HAD"
            assert str(ad["Name"]).endswith(f"@{ad['Machine']}")
            assert ad["MyAddress"] == f"<127.0.0.1:{port}>"
            assert ad["HadControlleeName"] == "NEGOTIATOR"
            assert ad["HadList"] == ",".join(other.name for other in pool)
            assert (ad["HadIndex"], ad["HadSelfID"]) == (index, 2 - index)
            assert ad["CondorVersion"] == "$CondorVersion: 25.13.2 2026-08-21 $"
            assert int(str(ad["UpdateSequenceNumber"])) > 0
            assert int(str(ad["DaemonStartTime"])) > 0
        assert await leader.end() == 0
        await async_wait_until(lambda: sorted(map(str, collector.active())) == ["False", "True"])


@pytest.mark.ci
async def test_a_hanging_condor_advertise_delays_neither_the_leader_nor_its_stop(
    tmp_path: Path, collector: Collector
) -> None:
    (collector.home / "hangs").touch()
    async with pool_of(tmp_path, 2, collector.used) as pool:
        leader = await wait_for_stable_leader(pool)
        await async_wait_until(lambda: len((collector.home / "hung").read_text().split()) == 2)
        extends = leader.supervisor.extends
        await async_wait_until(lambda: leader.supervisor.extends > extends + 3)
        assert await leader.end() == 0
        assert collector.ads() == []


@pytest.mark.full
@pytest.mark.parametrize("installed", [False, True])
async def test_a_failure_of_condor_advertise_is_logged_once_and_its_absence_never(
    tmp_path: Path, collector: Collector, installed: bool
) -> None:
    (collector.home / "fails").touch()
    if not installed:
        collector.program.unlink()

    def often(config: Config) -> Config:
        return replace(collector.used(config), log=replace(config.log, update_interval=0.05))

    async with pool_of(tmp_path, 1, often) as (running,):
        await wait_for_stable_leader([running])
        log = running.config.log.path
        assert log is not None
        if installed:
            (ad,) = running.member._ad._troubles
            await async_wait_until(lambda: ad._sent > 3)
        assert await running.end() == 0
        assert log.read_text().count("condor_advertise: ") == installed
        assert log.read_text().count("couldn't locate collector: cm1 is not known") == installed


async def test_the_ad_of_a_member_outside_had_list_has_no_index(tmp_path: Path) -> None:
    """Such a member is a witness, or was removed and still runs."""
    async with pool_of(tmp_path, 1) as (running,):
        rules = running.member.rules
        removed = replace(rules, identity=replace(rules.identity, members=(Name("cm2:1"),)))
        identity = AdIdentity("had@cm1", "cm1", "", "")
        text = text_of(had_ad(running.config, removed, identity, leads=False))
        assert 'HadList = "cm2:1"' in text
        assert "HadIndex" not in text


@pytest.mark.usefixtures("named_pool")
async def test_a_pool_with_a_name_has_an_ad_of_its_own(tmp_path: Path) -> None:
    """A collector keeps one ad for each Name, and another pool may run on the same machine."""
    async with pool_of(tmp_path, 1) as (running,):
        assert identity_of(running.config, "").name.startswith("had-b@")


@pytest.mark.parametrize("leads", [False, True])
def test_a_dead_collector_keeps_no_other_one_from_learning_who_leads(tmp_path, collector, leads):
    """The call for cm1 fails, but only after cm2 has got its ad."""
    home, members = collector.home, free_addresses(1)
    os.mkfifo(home / "told")
    script = f"""cd {home}; case "$1 $3" in
        *cm1) read _ < told; echo cm1 is dead >&2; exit 1;;
        UPDATE*cm2) cat > ad; echo > told;;
        INVALIDATE*cm2) cat > query;; esac"""
    install_tool(home, "condor_advertise", script)
    install_tool(home, "condor_config_val", "echo cm1, cm2")
    config, me = collector.used(config_in(tmp_path, members[0], members)), Name(members[0].name)
    with pytest.raises(OSError, match="cm1 is dead"):
        CollectorAd().send(config, rules_of(me, members=(me,)), leads=leads)
    assert ad_of((home / "ad").read_text())["HadIsActive"] is leads
    assert (home / "query").exists() is leads


def test_a_value_cannot_add_an_attribute_to_the_ad() -> None:
    (me,) = free_addresses(1)
    text = text_of({"Name": f'{me.name}"\nHadIsActive = true', "HadIndex": 0, "MyAddress": ""})
    assert text == f'Name = "{me.name}\\"\\nHadIsActive = true"\nHadIndex = 0\n'
    assert withdrawal("had@cm1").endswith('Requirements = TARGET.Name == "had@cm1"\n')


@needs.OTHER_USERS.mark
def test_condor_advertise_has_only_the_rights_of_the_scheduler() -> None:
    with tempfile.TemporaryDirectory() as home:
        collector, members = Collector(Path(home)), free_addresses(1)
        for directory in (collector.home, collector.home / "ads"):
            shutil.chown(directory, "nobody")
        spec = ControlleeSpec("NEGOTIATOR", ("/usr/sbin/condor_negotiator",), user="nobody")
        config = replace(config_in(collector.home, members[0], members), controllee=spec)
        me = Name(members[0].name)
        CollectorAd().send(collector.used(config), rules_of(me, members=(me,)), leads=True)
        assert [ad.owner() for ad in (collector.home / "ads").iterdir()] == ["nobody"]
