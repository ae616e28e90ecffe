"""Steps on a lab that the stories of several files have in common."""

from tests.e2e.host import Host, Part
from tests.e2e.lab import PATIENCE, START_TIMEOUT, Build, Lab, PoolSpec
from tests.support.waiting import wait_until

SILENCE = 17  # Seconds by which a starting member has stopped waiting for silent peers.
WHY = ("--reason", "a trial")


def wait_for_holder(lab: Lab, holder: Host) -> None:
    """Wait until all follow the holder of a pause or disable, and its scheduler runs.

    Lab.wait_for_leader would fail here, because the other members are not fit meanwhile.
    """
    up = [host for host in lab.hosts if host.up]

    def kept() -> bool:
        views = [host.status() or {} for host in up]
        return (
            all(view.get("leader") == holder.name for view in views)
            and len(members_with_scheduler(lab)) == 1
        )

    wait_until(kept, lab.spec.settle_timeout, lab.failure_report)
    assert members_with_scheduler(lab) == [holder.name], lab.failure_report()


def members_with_scheduler(lab: Lab) -> list[str]:
    return [run.member for run in lab.journal.running()]


def restart_with(lab: Lab, host: Host, **changes: object) -> None:
    assert host.end() == 0, host.tail()
    host.configure({**lab.settings(host), **changes})
    host.start()


def start_pool_with_spare_host(
    build: Build, mode: str, lease: float
) -> tuple[Lab, list[Host], Host]:
    """Start three members, led by the first. A fourth host has their configuration, and is off."""
    lab = build(PoolSpec(mode, hosts=4))
    members, other = lab.hosts[:3], lab.hosts[3]
    listed = ", ".join(host.name for host in members)
    for host in lab.hosts:
        host.configure({**lab.settings(host), "HAD_LIST": listed})
    lab.start(*members)
    lab.switch_to_long_lease(lease=lease)
    lab.make_leader(members[0])
    return lab, members, other


def end_scheduler(leader: Host) -> None:
    """Kill the scheduler of a paused pool, and wait until HAD has noticed."""
    leader.kill(Part.CONTROLLEE)

    def ended() -> bool:
        view = leader.status() or {"members": []}
        (me,) = [row for row in view["members"] if row["member"] == leader.name]
        return me["controllee"]["state"] != "running"

    wait_until(ended, START_TIMEOUT, leader.tail)


def wait_for_pool_warning(host: Host, *words: str) -> None:
    """Wait until a member's status carries a warning with all of these words."""

    def said() -> bool:
        warnings = (host.status() or {}).get("warnings", [])
        return any(all(word.lower() in w.lower() for word in words) for w in warnings)

    def unsaid() -> str:
        return f"{host}: no warning has {words}: {(host.status() or {})['warnings']}"

    wait_until(said, 2 + PATIENCE, unsaid)
