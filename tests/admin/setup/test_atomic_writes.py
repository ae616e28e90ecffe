"""Several files are written all or none, whatever fails at whichever step."""

import errno
import fcntl
import itertools
import os
import resource
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hadelect.admin.setup.carried_file import read_carried_file
from hadelect.admin.setup.certificates import Identity
from hadelect.admin.setup.files import SECRET, SWITCH, File, content_of, finish_writing, write_all
from hadelect.config.load import load
from hadelect.net.tls import read_and_try
from hadelect.schedulers.recipe import SetupError
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, PROGRAM, WITNESS, SetupMachine
from tests.admin.setup.disk import Disk, Killed
from tests.support import needs

OLD, NEW = [b"old cert", b"old key", None], [b"new cert", b"new key", b"new file"]


class FileSet:
    """One file is plain, one is the administrator's link, and one is new in a new directory."""

    def __init__(self, root: Path) -> None:
        self.root, self.home = root, root / "etc"
        self.paths = [self.home / "cert.pem", self.home / "key.pem", self.home / "carry/cm2.json"]
        self.home.mkdir(parents=True)
        (root / "pki").mkdir()
        self.paths[1].symlink_to("../pki/real.key")
        for path, content in zip(self.paths[:2], OLD, strict=False):
            path.touch(SECRET)
            path.write_bytes(content)

    def write(self) -> list[str]:
        return write_all(
            [File(*one, SECRET) for one in zip(self.paths, NEW, strict=True)], self.home
        )

    def read(self) -> list[bytes | None]:
        return list(map(content_of, self.paths))

    def entries(self) -> dict[str, int]:
        found = self.root.rglob("*")
        return {str(path.relative_to(self.root)): path.lstat().st_ino for path in found}

    def is_tidy(self) -> bool:
        has_hidden = any(Path(name).name.startswith(".") for name in self.entries())
        links = [path for path in self.root.rglob("*") if path.is_symlink()]
        return not has_hidden and links == [self.paths[1]]

    def assert_all_old_or_all_new(self, *_: object) -> None:
        assert self.read() in (OLD, NEW)


@pytest.fixture
def places(tmp_path: Path) -> Iterator[FileSet]:
    return (FileSet(tmp_path / str(number)) for number in itertools.count())


def steps_of(place: FileSet) -> range:
    with Disk().in_use() as disk:
        place.write()
    assert disk.steps > 40
    return range(disk.steps)


def test_at_every_moment_a_reader_gets_all_old_or_all_new_files(places):
    """A daemon may start after the writer was killed. No step lets other users read a key."""
    place, seen = next(places), []

    def look(*_: object) -> None:
        seen.append(place.read())
        modes = (path.lstat().st_mode for path in place.root.rglob("*"))
        assert not any(stat.S_ISREG(mode) and mode & 0o077 for mode in modes)

    with Disk(watch=look).in_use():
        assert place.write() == []
    assert [content for content, _ in itertools.groupby(seen)] == [OLD, NEW]
    assert place.is_tidy()


def test_each_step_is_on_the_disk_before_the_next_one_begins(places):
    """So a power cut leaves a state that a kill could have left, too."""
    place, steps = next(places), []
    switch = place.home / SWITCH

    def look(call: str, entry: Path | None) -> None:
        if call == "replace":
            step = "turn" if entry.parent == switch else "settle" if "turn" in steps else "link"
        elif call == "unlink" and "settle" in steps:
            step = "clear"
        else:
            return
        assert step in steps or not disk.unsynced, step
        steps.append(step)

    with (disk := Disk(watch=look)).in_use():
        place.write()
    assert list(dict.fromkeys(steps)) == ["link", "turn", "settle", "clear"]


@pytest.mark.ci
def test_after_an_error_at_any_step_the_result_says_which_files_are_in_place(places):
    outcomes = set()
    for step in steps_of(next(places)):
        place = next(places)
        before = place.entries()
        try:
            with Disk(step).in_use():
                outcomes.add("warned" if place.write() else "done")
        except SetupError as error:
            outcomes.add("No space" in str(error) and "refused")
            assert (place.read(), place.entries()) == (OLD, before), step
        else:
            assert place.read() == NEW, step
            finish_writing(place.home)
            assert (place.read(), place.is_tidy()) == (NEW, True), step
    assert outcomes - {"done"} == {"warned", "refused"}


@pytest.mark.ci
@pytest.mark.parametrize(
    ("fault", "lasts"),
    [
        (Killed, True),
        pytest.param(lambda: OSError(errno.EROFS, "Read-only"), True, marks=pytest.mark.full),
        pytest.param(KeyboardInterrupt, False, marks=pytest.mark.full),
    ],
    ids=["kill", "read-only disk", "Ctrl-C"],
)
def test_the_next_command_tidies_up_after_an_end_at_any_step(places, fault, lasts):
    for step in steps_of(next(places)):
        place = next(places)
        with (
            suppress(Killed, SetupError, KeyboardInterrupt),
            Disk(step, fault, lasts=lasts).in_use(),
        ):
            place.write()
        left = place.read()
        assert left in (OLD, NEW), step
        with Disk().in_use():
            finish_writing(place.home)
        assert (place.read(), place.is_tidy()) == (left, True), step


def kill_at_the_switch(place: FileSet, *, is_turned: bool) -> None:
    def look(call: str, entry: Path | None) -> None:
        nonlocal is_dead
        is_turn = call == "replace" and entry.parent.name == SWITCH
        is_dead |= place.read() == NEW if is_turned else is_turn
        if is_dead:
            raise Killed

    is_dead = False
    with pytest.raises(Killed), Disk(watch=look).in_use():
        place.write()


@pytest.mark.full
@pytest.mark.parametrize("is_turned", [False, True])
def test_tidying_up_may_be_killed_too(places, is_turned: bool):
    for step in itertools.count():
        place = next(places)
        kill_at_the_switch(place, is_turned=is_turned)
        with (
            suppress(Killed),
            Disk(step, Killed, lasts=True, watch=place.assert_all_old_or_all_new).in_use() as disk,
        ):
            finish_writing(place.home)
        with Disk().in_use():
            finish_writing(place.home)
        assert (place.read(), place.is_tidy()) == (NEW if is_turned else OLD, True), step
        if disk.steps <= step:
            break


def test_a_file_that_somebody_has_put_there_since_the_kill_stays(places):
    place = next(places)
    kill_at_the_switch(place, is_turned=True)
    place.paths[0].unlink()
    place.paths[0].write_bytes(b"by hand")
    finish_writing(place.home)
    assert (place.read(), place.is_tidy()) == ([b"by hand", *NEW[1:]], True)


def test_a_write_that_the_kernel_cuts_short_leaves_the_old_files(places):
    place, limits = next(places), resource.getrlimit(resource.RLIMIT_FSIZE)
    before = place.entries()
    resource.setrlimit(resource.RLIMIT_FSIZE, (4, limits[1]))
    try:
        with pytest.raises(SetupError, match=r"cert\.pem cannot be written"):
            place.write()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (place.read(), place.entries()) == (OLD, before)


def test_a_second_command_does_not_disturb_the_first(places):
    place = next(places)

    def interfere(call: str, _: Path | None) -> None:
        if call == "replace":
            with pytest.raises(SetupError, match="another command"):
                place.write()

    with Disk(watch=interfere).in_use():
        place.write()
    assert (place.read(), place.is_tidy()) == (NEW, True)


def test_a_reader_of_the_directory_cannot_lock_a_command_out(places):
    place = next(places)
    reader = os.open(place.home, os.O_RDONLY)
    fcntl.flock(reader, fcntl.LOCK_EX)
    place.write()
    os.close(reader)
    assert (place.read(), place.is_tidy()) == (NEW, True)


def test_a_replaced_key_keeps_its_owner_and_group_but_not_other_readers(places):
    place = next(places)
    owner = (4711, 4712) if needs.OTHER_USERS.is_met else (os.geteuid(), os.getegid())
    os.chown(place.paths[1], *owner)
    place.paths[1].chmod(0o644)
    place.write()
    found = place.paths[1].stat()
    assert (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (*owner, 0o640)


def test_two_names_of_one_file_are_refused(places):
    place = next(places)
    twice = [File(place.paths[1], b"1"), File(place.root / "pki/real.key", b"2")]
    with pytest.raises(SetupError, match="twice"):
        write_all(twice, place.home)
    assert place.read() == OLD


# -- the commands --------------------------------------------------------------------------------

POOL = (*PROGRAM, *MEMBERS, *NO_ARBITER)


def has_working_files(machine: SetupMachine) -> bool:
    tls = load(machine.conf).tls
    files = Identity(*(path.read_bytes() for path in (tls.cert, tls.key, tls.ca)))
    return files.is_whole_for("127.0.0.1")


@pytest.mark.ci
@pytest.mark.parametrize("command", ["renew", "install", "init --from", "init"])
def test_a_member_could_start_at_every_moment_of_a_command(
    machine: SetupMachine, tmp_path, command
):
    machine.init(*POOL)
    machine.certs("issue", "127.0.0.1")
    file = (machine.etc / "carry/127.0.0.1.json").rename(tmp_path / "carried.json")
    looks = []

    def look(call: str, _: Path | None) -> None:
        if call in {"replace", "unlink"}:
            looks.append(has_working_files(machine))

    with Disk(watch=look).in_use():
        match command:
            case "renew":
                machine.certs("renew")
            case "install":
                machine.certs("install", file)
            case "init --from":
                machine.init("--from", file, "--force")
            case _:
                machine.init(*POOL, *WITNESS, "--force")
    assert set(looks) == {True}


def renames_of(run) -> list[int]:
    """Return the step number of each rename, and of the step after the last rename."""
    calls = []
    with Disk(watch=lambda call, _: calls.append(call)).in_use():
        run()
    renames = [number for number, call in enumerate(calls) if call == "replace"]
    return [*renames, renames[-1] + 1]


@pytest.mark.full
def test_a_first_init_that_was_killed_can_be_repeated(machine: SetupMachine, tmp_path: Path):
    """The authority's certificate never exists without its key."""
    (tmp_path / "sample").mkdir()
    for step in renames_of(lambda: SetupMachine(tmp_path / "sample").init(*POOL)):
        (tmp_path / str(step)).mkdir()
        again = SetupMachine(tmp_path / str(step))
        with pytest.raises(Killed), Disk(step, Killed, lasts=True).in_use():
            again.init(*POOL)
        with Disk().in_use():
            again.init(*POOL)
        assert has_working_files(again)
        carried = read_carried_file(again.etc / "carry/10.77.0.2.json")
        assert carried.identity.ca == (again.etc / "tls/ca.pem").read_bytes()
        assert not any(path.is_symlink() or path.name[0] == "." for path in again.root.rglob("*"))


@pytest.mark.full
def test_a_member_starts_after_a_killed_renewal_which_can_be_repeated(machine: SetupMachine):
    machine.init(*POOL)
    for step in renames_of(lambda: machine.certs("renew")):
        with pytest.raises(Killed), Disk(step, Killed, lasts=True).in_use():
            machine.certs("renew")
        assert not read_and_try(load(machine.conf).tls, "127.0.0.1").warnings
        with Disk().in_use():
            machine.certs("renew")
        assert not any(path.is_symlink() for path in machine.root.rglob("*"))


@pytest.mark.parametrize("is_first", [True, False])
def test_init_on_a_full_disk_leaves_nothing(machine: SetupMachine, is_first: bool):
    if not is_first:
        machine.init(*POOL)
    before = machine.files()

    def fail(call: str, entry: Path | None) -> None:
        if call == "open" and entry and "10.77.0.3" in entry.name:
            raise OSError(errno.ENOSPC, "No space left on device")

    with Disk(watch=fail).in_use():
        assert "No space" in machine.init(*POOL, *WITNESS, "--force", code=1).stderr
    assert machine.files() == before
    assert machine.root.exists() != is_first
