"""A standby with an older HTCondor than the leader's differs from the leader, if it is a schedd."""

import pytest

from tests.schedulers.condor_head_node import CondorHeadNode
from tests.schedulers.condor_tools import install_tool


@pytest.fixture
def head(tmp_path):
    return CondorHeadNode(tmp_path, "schedd", ("condor_schedd", "-p", "9615"))


def facts_with(head, version, *, leads=False):
    script = f"echo '$CondorVersion: {version} 2025-11-03 BuildID: 1 $'" if version else "exit 1"
    install_tool(head.home, "condor_version", script)
    return head.service.facts(leads=leads)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("own", "leaders", "is_older"),
    [
        ("23.9.6", "25.0.3", True),
        ("23.9.6", "23.10.1", True),
        ("25.0.3", "23.9.6", False),
        ("25.0.3", "25.0.4", False),
        ("", "25.0.3", False),
    ],
)
def test_only_an_older_release_is_a_difference(head, own, leaders, is_older):
    ours, theirs = facts_with(head, own), facts_with(head, leaders, leads=True)
    difference = head.service.difference(ours, theirs, "cm2")
    assert "23.9 is older" in difference if is_older else not difference
    assert head.service.is_downgrade(ours, theirs) is is_older


@pytest.mark.parametrize("release", [(), (("release", "x.1"),), (("release", "9" * 2000),)])
def test_a_leader_that_sends_no_usable_release_is_no_difference(head, release):
    ours = facts_with(head, "23.9.6")
    settings = tuple(fact for fact in ours if fact[0] != "release")
    assert not head.service.difference(ours, (*settings, *release), "cm2")


@pytest.mark.ci
def test_a_leader_reports_the_newest_release_that_its_schedd_has_seen(head):
    head.service.pid = 7
    for version, release in (("23.9.6", "23.9"), ("25.0.3", "25.0"), ("23.9.6", "25.0")):
        assert ("release", release) in facts_with(head, version, leads=True)
    head.service.pid = 8
    assert ("release", "23.9") in head.service.facts(leads=True)


@pytest.mark.ci
def test_a_broken_tool_or_configuration_does_not_hide_the_leaders_release(head):
    leaders = facts_with(head, "25.0.3", leads=True)
    (head.home / "conf").unlink()
    assert facts_with(head, "", leads=True) == (("release", "25.0"),)
    assert "cannot read" in head.service.difference(head.service.facts(leads=False), leaders, "cm2")


def test_a_negotiator_reports_no_release(tmp_path):
    assert "release" not in dict(facts_with(CondorHeadNode(tmp_path), "25.0.3", leads=True))
