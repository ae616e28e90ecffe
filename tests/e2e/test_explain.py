"""`hadelect explain` on real members whose machines fail."""

import json
from typing import Any

from tests.e2e.host import Host
from tests.e2e.lab import Build, PoolSpec
from tests.support.waiting import wait_until


def explained(host: Host, *member: str) -> dict[str, Any]:
    done = host.cli("explain", *member, "--format", "json")
    assert done.returncode == 0, done.stderr
    told: dict[str, Any] = json.loads(done.stdout)
    return told


def line_about(host: Host, topic: str, *member: str) -> dict[str, Any] | None:
    lines = explained(host, *member)["lines"]
    return next((line for line in lines if line["topic"] == topic), None)


def test_explain_says_what_prevents_a_failover(build: Build) -> None:
    lab = build(PoolSpec("majority"))
    lab.start()
    leader = lab.switch_to_long_lease(lease=5)
    one, two = lab.peers(leader)
    successor = wait_until(
        lambda: line_about(leader, "successor"),
        lab.spec.settle_timeout,
        lambda: "no successor is named",
    )
    assert successor["facts"]["successor"] in {one.name, two.name}
    assert explained(one, leader.name)["answered_by"] == leader.name
    two.power_off()
    held = wait_until(
        lambda: line_about(leader, "no_successor"),
        lab.spec.settle_timeout,
        lambda: "no line says no_successor",
    )
    assert held["holds_back"]
    leader.power_off()
    missing = wait_until(
        lambda: line_about(one, "majority_missing"),
        lab.spec.settle_timeout,
        lambda: "no line says majority_missing",
    )
    assert missing["facts"] == {"count": 1, "voters": 3, "needed": 2}
    dead = explained(one, leader.name)
    assert (dead["answered_by"], dead["lines"][0]["topic"]) == (one.name, "hearsay")
    past = one.cli("history", "--pool", "--since", "1h")
    assert past.returncode == 0
    assert f"{leader.name} leads term" in past.stdout
    assert f"{two.name}: its history cannot be read" in past.stderr
