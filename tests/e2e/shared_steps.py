"""Steps on a lab that the stories of several files have in common."""

from tests.e2e.host import Host, Part
from tests.e2e.lab import STARTS, Build, Lab, Pool
from tests.waiting import wait_until

SILENCE = 17  # Seconds after which a member has stopped waiting for the others.
WHY = ("--reason", "a trial")


def kept_by(lab: Lab, holder: Host) -> None:
    """Wait until all that are up follow it and its scheduler runs; they are not fit meanwhile."""
    up = [host for host in lab.hosts if host.up]

    def kept() -> bool:
        views = [host.status() or {} for host in up]
        return all(view.get("leader") == holder.name for view in views) and len(running(lab)) == 1

    wait_until(kept, lab.pool.bound, lab.story)
    assert running(lab) == [holder.name], lab.story()


def running(lab: Lab) -> list[str]:
    return [run.member for run in lab.journal.running()]


def comes_back_with(lab: Lab, host: Host, **changes: object) -> None:
    """Stop a member, change its configuration, start it."""
    assert host.end() == 0, host.tail()
    host.configure({**lab.settings(host), **changes})
    host.start()


def beside_three(build: Build, mode: str, lease: float) -> tuple[Lab, list[Host], Host]:
    """A pool that its first entry leads, and a host with its configuration that is not in it."""
    lab = build(Pool(mode, hosts=4))
    members, other = lab.hosts[:3], lab.hosts[3]
    listed = ", ".join(host.name for host in members)
    for host in lab.hosts:
        host.configure({**lab.settings(host), "HAD_LIST": listed})
    lab.start(*members)
    lab.calm(lease=lease)
    lab.led_by(members[0])
    return lab, members, other


def end_scheduler(leader: Host) -> None:
    """In a pause, by hand."""
    leader.kill(Part.CONTROLLEE)

    def ended() -> bool:
        view = leader.status() or {"members": []}
        (me,) = [row for row in view["members"] if row["member"] == leader.name]
        return me["controllee"]["state"] != "running"

    wait_until(ended, STARTS, leader.tail)
