"""An ordinary user's process cannot pass its own files off as those of the state."""

import mmap
import os
from pathlib import Path

from hadelect.replication.watching.open_files import Processes, _mapped
from tests.support import needs
from tests.support.ordinary_user import NOBODY, public_directory, users_container


def test_a_file_name_cannot_forge_a_line_of_proc_maps(tmp_path: Path) -> None:
    path = tmp_path / "x rw-s 0 0:0 1 " / "journal"
    path.parent.mkdir()
    path.write_text("x")
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ):
        assert b"/journal" not in dict(_mapped(os.getpid()))


@needs.PTRACE.mark
def test_files_mounted_over_the_state_are_ignored_unless_their_user_owns_the_state() -> None:
    """The state's owner may run the scheduler in a rootless container."""
    with (
        public_directory() as state,
        users_container(f"mount -t tmpfs x {state}; exec 3>{state}/j"),
    ):
        assert not Processes((bytes(state),)).open_files().opened
        os.chown(state, NOBODY.pw_uid, -1)
        assert Processes((bytes(state),)).open_files().opened == {bytes(state / "j")}
