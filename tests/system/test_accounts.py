"""A user's groups are looked up without stopping other threads."""

import os
import pwd
import sys

import pytest

from hadelect.system.accounts import groups_of
from tests.support import needs
from tests.support.processes import run_captured


def test_the_groups_are_those_that_python_finds():
    root = pwd.getpwuid(0)
    assert groups_of(root) == os.getgrouplist(root.pw_name, root.pw_gid)


@pytest.mark.ci
@needs.NAMESPACES.mark
def test_other_threads_run_while_many_groups_are_looked_up(tmp_path):
    gids = range(4_000_000_000, 4_000_000_200)
    (group := tmp_path / "group").write_text("".join(f"g{gid}:x:{gid}:root\n" for gid in gids))
    code = """if True:
        import concurrent.futures, pathlib, pwd
        from hadelect.system.accounts import groups_of
        from tests.support import stalled_files
        from tests.support.waiting import wait_until
        threads = concurrent.futures.ThreadPoolExecutor()
        with stalled_files.stalled(pathlib.Path("/etc/group")) as somebody_waits:
            groups = threads.submit(groups_of, pwd.getpwuid(0))
            wait_until(somebody_waits)
        print(groups.result())
    """
    mount = 'mount --bind "$0" /etc/group; exec "$@"'
    done = run_captured(
        ["unshare", "--mount", "sh", "-ec", mount, group, sys.executable, "-c", code]
    )
    assert done.stdout == f"{[0, *gids]}\n", done.stderr
