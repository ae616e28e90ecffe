"""A shared file system. Each host's mount is a symbolic link, which a story can redirect."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.e2e.host import Host
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.lan import run
from tests.support.mounting import bind_mounted


class Share:
    def __init__(self, lab: Lab, **more: object) -> None:
        self.path = lab.journal.path.with_name("share")
        self.lock = self.path / "had.lock.d"
        self.path.mkdir()
        for host in lab.hosts:
            self.mount(host)
            settings = {name: str(value).format(home=host.home) for name, value in more.items()}
            lock_file = host.home / "shared/had.lock"
            host.configure({**lab.settings(host), "HAD_LOCK_FILE": lock_file, **settings})

    def mount(self, host: Host, instead: Path | None = None) -> None:
        _link(host, instead or self.path)

    def unmount(self, host: Host) -> None:
        """Leave the host with a mount point on which nothing is mounted."""
        (host.home / "bare").mkdir(exist_ok=True)
        _link(host, host.home / "bare")

    @contextlib.contextmanager
    def read_only(self, host: Host) -> Iterator[None]:
        point = host.home / "read-only"
        point.mkdir(exist_ok=True)
        with bind_mounted(self.path, point):
            run("mount", "-o", "remount,bind,ro", str(point))
            _link(host, point)
            yield
            self.mount(host)


def _link(host: Host, to: Path) -> None:
    (host.home / "new").symlink_to(to)
    (host.home / "new").rename(host.home / "shared")


def start_lock_pool(
    build: Callable[[PoolSpec], Lab], **more: object
) -> tuple[Lab, Share, Host, Host]:
    lab = build(PoolSpec("lock", hosts=2))
    share = Share(lab, **more)
    lab.start()
    leader = lab.switch_to_long_lease(lease=3)
    return lab, share, leader, lab.peers(leader)[0]
