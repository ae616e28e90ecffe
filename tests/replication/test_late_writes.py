"""What is written to the live files between the decision to replace them and the switch."""

import shutil

import pytest

from hadelect.core.replication import room
from hadelect.replication.store.switch import Switch
from hadelect.replication.watching import watches
from tests.replication.stores import (
    ALARM,
    Member,
    finish_catch_up,
    have_same_files,
    replicate,
    send,
)

LATE = b"written late"


def new_file(member: Member) -> None:
    (member.spool / "late").write_bytes(LATE)


def new_directory(member: Member) -> None:
    (member.spool / "a/b").mkdir(parents=True)
    (member.spool / "a/b/late").write_bytes(LATE)


def changed_again(member: Member) -> None:
    (member.spool / "job").write_bytes(LATE)


def changed_root(member: Member) -> None:
    member.queue.write_bytes(LATE)


def replaced_directory(member: Member) -> None:
    backup = member.path / "backup"
    backup.mkdir()
    (backup / "job").write_bytes(LATE)
    shutil.rmtree(member.spool)
    backup.rename(member.spool)


def install(source: Member, target: Member) -> None:
    source.queue.write_bytes(b"newer")
    lineage = source.snap()
    send(source, target)
    target.store.install(lineage)


def save_and_install(source: Member, target: Member) -> None:
    (target.spool / "job").write_bytes(b"written soon")
    target.queue.write_bytes(b"written soon")
    source.queue.write_bytes(b"newer")
    lineage = source.snap()
    send(source, target)
    target.store.install(lineage, ALARM)


def repair(_: Member, target: Member) -> None:
    (target.spool / "job").write_bytes(b"written soon")
    target.store.install(target.store.held, ALARM)


def restore(_: Member, target: Member) -> None:
    target.store.restore(target.store.held.version, target.lineage_of(2))


WORK = [install, save_and_install, repair, restore]


@pytest.fixture(autouse=True, params=["scanned", "watched"])
def _in_step(request, source: Member, target: Member, monkeypatch) -> None:
    """Update both copies of the target. Its store watches them only after a few versions."""
    watched = request.param == "watched"
    monkeypatch.setattr(watches, "FEW", 0 if watched else 1000)
    for number in range(4 if watched else 1):
        (source.spool / "job").write_bytes(b"job %d" % number)
        source.snap()
        replicate(source, target)
        finish_catch_up(target)


def just_before_the_switch(monkeypatch, write) -> None:
    carry_out = Switch.carry_out

    def write_and_switch(switch, plan):
        write()
        carry_out(switch, plan)

    monkeypatch.setattr(Switch, "carry_out", write_and_switch)


def with_late_write(member: Member):
    return [
        copy
        for copy in member.store.saved_copies()
        if any(file.is_file() and file.read_bytes() == LATE for file in copy.path.rglob("*"))
    ]


@pytest.mark.full
@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize(
    "write", [new_file, new_directory, changed_again, changed_root, replaced_directory]
)
def test_a_late_write_is_saved_with_an_alarm(
    source: Member, target: Member, monkeypatch, work, write
) -> None:
    just_before_the_switch(monkeypatch, lambda: write(target))
    work(source, target)
    assert have_same_files(source, target)
    [copy] = with_late_write(target)
    assert copy.alarms
    assert copy in target.store.just_saved


@pytest.mark.full
@pytest.mark.parametrize("work", WORK)
def test_without_a_late_write_no_further_copy_is_saved(
    source: Member, target: Member, work
) -> None:
    work(source, target)
    assert len(target.store.saved_copies()) == (0 if work is install else 1)
    assert not target.store.just_lost


@pytest.mark.ci
@pytest.mark.parametrize("write", [new_file, changed_again, replaced_directory])
def test_an_earlier_write_that_the_policy_has_missed_is_saved(source, target, write) -> None:
    """A daemon that was frozen may begin an installation before it hears of the write."""
    write(target)
    install(source, target)
    assert have_same_files(source, target)
    [copy] = with_late_write(target)
    assert copy.alarms


def test_a_file_that_was_only_touched_is_not_saved(source, target, monkeypatch) -> None:
    just_before_the_switch(monkeypatch, (target.spool / "job").touch)
    install(source, target)
    assert not target.store.saved_copies()


def test_without_room_the_loss_is_named(source: Member, target: Member, monkeypatch) -> None:
    monkeypatch.setattr(room, "LEAST_MARGIN", 1 << 60)
    monkeypatch.setattr(room, "MOST_MARGIN", 1 << 60)
    just_before_the_switch(monkeypatch, lambda: new_file(target))
    install(source, target)
    assert have_same_files(source, target)
    assert "during its replacement is lost" in target.store.just_lost
