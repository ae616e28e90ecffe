"""No sequence of faults and commands loses a write, and all copies are equal after the repair."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from hadelect.core.replication import events
from hadelect.core.replication.effects import Fetch, Install, OpenTerm, Restore, Scan, Snapshot
from hadelect.core.replication.events import WorkFailure
from hadelect.core.replication.records import Phase
from hadelect.core.vocabulary import Name, Term, next_term
from tests.core.replication.policy_pool import (
    ANSWER_MS,
    EMPTY,
    INTERVAL_MS,
    LONGEST_RETRY_MS,
    REBOOT_MS,
    RETRIED_MS,
    RETRY_MS,
    YOUNG_MS,
    A,
    B,
    C,
    Disk,
    PolicyPool,
)

WHO = st.sampled_from([A, B, C])
MOVES = st.tuples(
    st.sampled_from(
        [
            *("write", "lead", "lead_without_permit", "flush", "end"),
            *("pause", "resume", "unwanted", "reload"),
            *("restart", "crash", "reboot", "cut", "heal", "fail", "mend", "fill"),
            *("scribble", "wipe", "swap", "mount", "accept", "restore", "bring_back", "adopt"),
            *("work", "hear", "wait", "wait_long"),
        ]
    ),
    WHO,
)
KINDS = (Scan, OpenTerm, Snapshot, Fetch, Install, Restore)


class Player:
    """One method for each of MOVES. A move that is impossible at the moment does nothing."""

    def __init__(self) -> None:
        self.pool = PolicyPool()
        self.pool.start()
        self.term = Term(0)
        self.writes = 0
        self.leader: Name | None = None
        self.paused = False

    def play(self, move: str, who: Name) -> None:
        getattr(self, move)(who)

    def end_leadership(self) -> None:
        self.pool.running.clear()
        self.pool.tell_leader(None)
        self.leader, self.paused = None, False

    def elect(self, who: Name) -> None:
        """Choose a term above all versions, including those that a restore has made."""
        last = max([self.term, *(Term(term) for term, _ in self.pool.places)])
        self.term = next_term(last, self.pool.names.index(who))

    def up(self, who: Name | None) -> bool:
        return who in self.pool.daemons

    def write(self, _who: Name) -> None:
        if self.up(self.leader) and self.leader in self.pool.running:
            self.writes += 1
            self.pool.daemons[self.leader].write(self.writes, settled=self.writes % 3 != 0)

    def finish_installation(self, who: Name) -> None:
        """Finish a pending installation, because nothing notices a write during the switch."""
        while self.up(who) and any(isinstance(it, Install) for it in self.pool.daemons[who].work):
            self.pool.daemons[who].do_work()

    def scribble(self, who: Name) -> None:
        """Write to a member's files as a foreign program would.

        If the files were deleted before, their content may be lost: the last leader may continue
        with the new files.
        """
        self.finish_installation(who)
        self.writes += 1
        if self.pool.disks[who].live is None:
            self.pool.given_up.update(*self.pool.disks[who].saved_copies[-1:])
        if self.up(who):
            self.pool.daemons[who].write(self.writes)
        else:
            disk = self.pool.disks[who]
            disk.live = (disk.live or EMPTY) | {self.writes}

    def lead(self, who: Name) -> None:
        if not self.up(who):
            return
        self.end_leadership()
        self.elect(who)
        answer = self.pool.prepare(who, self.term)
        self.leader = who
        if answer is None:
            self.pool.wait(ANSWER_MS)
            answer = self.pool.answer(who)
        if answer is not None and answer.ok:
            self.pool.start_scheduler(who, self.term)

    def lead_without_permit(self, who: Name) -> None:
        if self.up(who) and self.pool.is_current(who):
            self.end_leadership()
            self.elect(who)
            self.leader = who
            self.pool.running.add(who)
            self.pool.tell_leader(who, self.term)

    def flush(self, who: Name) -> None:
        leader = self.leader
        if self.up(leader) and leader != who and leader in self.pool.running:
            answer = self.pool.flush(leader, self.term, who)
            if answer is not None and answer.ok:
                disks = self.pool.disks
                assert (disks[leader].live or EMPTY) <= (disks[who].live or EMPTY)
            self.end_leadership()

    def end(self, _who: Name) -> None:
        self.end_leadership()

    def pause(self, _who: Name) -> None:
        if self.up(self.leader) and self.leader in self.pool.running:
            self.paused = True
            self.pool.pause(self.leader, self.term)

    def resume(self, _who: Name) -> None:
        leader = self.leader
        if leader is None or not self.paused:
            return
        if not self.pool.daemons[leader].replica.ready:
            answer = self.pool.ask_again(leader, self.term)
            if answer is None or not answer.ok:
                return
        self.paused = False
        self.pool.start_scheduler(leader, self.term)

    def reboot(self, who: Name) -> None:
        """The power cut leaves the files of a running scheduler without one of its writes."""
        disk = self.pool.disks[who]
        if who in self.pool.running and disk.live:
            disk.put(disk.live - {max(disk.live)}, self.pool.now)
        self.crash(who)
        self.pool.reboot(who, off_ms=REBOOT_MS)
        self.restart(who)

    def swap(self, who: Name) -> None:
        """Replace the live files, but only if the daemon knows that no scheduler runs."""
        self.finish_installation(who)
        disk = self.pool.disks[who]
        phase = self.pool.daemons[who].state.provenance.phase if self.up(who) else None
        if phase in {None, Phase.RUNNING} or who in self.pool.running:
            return
        self.give_up_live(who)
        # Only the first of several edits is a break, so this version is not saved.
        if phase is Phase.EDITED and disk.held:
            self.pool.given_up.update(disk.kept[disk.held.version])
        self.writes += 1
        self.pool.daemons[who].replace_files(self.writes)

    def mount(self, who: Name) -> None:
        self.give_up_live(who)
        self.writes += 1
        self.pool.mount(who, self.writes)
        self.restart(who)

    def give_up_live(self, who: Name) -> None:
        """Tell the referee that the administrator destroys the writes that no version has."""
        disk = self.pool.disks[who]
        held = disk.kept[disk.held.version] if disk.held else EMPTY
        self.pool.given_up.update((disk.live or EMPTY) - held)

    def fill(self, who: Name) -> None:
        self.pool.disks[who].no_room_to_save = True

    def adopt(self, who: Name) -> None:
        if self.up(who) and self.pool.disks[who].live:
            self.pool.daemons[who].feed(events.AskRestore(8, None, "these are better"))

    def bring_back(self, who: Name) -> None:
        if self.up(who) and self.pool.disks[who].saves:
            self.pool.daemons[who].feed(events.AskRestore(8, "copy-1", "it was better"))

    def restart(self, who: Name) -> None:
        self.pool.stop(who)
        self.pool.start(who)
        if self.leader:
            leads = self.leader == who
            stopped = leads and self.paused
            started = stopped or (leads and who in self.pool.running)
            update = events.LeaderUpdate(self.leader, self.term, leads, started, stopped)
            self.pool.daemons[who].feed(update)

    def crash(self, who: Name) -> None:
        self.pool.stop(who)
        if self.leader == who:
            self.end_leadership()

    def cut(self, who: Name) -> None:
        for other in list(self.pool.daemons):
            if self.up(who) and other != who:
                self.pool.cut(who, other)

    def heal(self, _who: Name) -> None:
        for name in self.pool.names:
            if not self.up(name):
                self.pool.start(name)
        for one in self.pool.names:
            for other in self.pool.names:
                if one != other:
                    self.pool.connect(one, other)

    def wipe(self, who: Name) -> None:
        """An administrator empties the live files of a member where nothing runs."""
        if who not in self.pool.running:
            disk: Disk = self.pool.disks[who]
            disk.saved_copies.append(disk.live or EMPTY)  # This loss is not hadelect's fault.
            disk.live = None
            if self.up(who):
                self.pool.daemons[who].feed(events.Changed(settled=False))
                self.pool.daemons[who].feed(events.Changed(settled=True))

    def fail(self, who: Name) -> None:
        if self.up(who):
            kinds, failures = len(KINDS), list(WorkFailure)
            kind = KINDS[self.writes % kinds]
            self.pool.daemons[who].fails[kind] = failures[self.writes % len(failures)]

    def mend(self, who: Name) -> None:
        self.pool.disks[who].no_room_to_save = False
        if self.up(who):
            self.pool.daemons[who].fails.clear()

    def work(self, who: Name) -> None:
        if self.up(who) and self.pool.daemons[who].work:
            self.pool.daemons[who].do_work()

    def hear(self, _who: Name) -> None:
        self.pool.deliver()

    def wait(self, _who: Name) -> None:
        # One retry comes, and the clock gets out of step with the checks.
        self.pool.wait(RETRY_MS * 7 // 5)

    def wait_long(self, _who: Name) -> None:
        self.pool.wait(RETRIED_MS)

    def accept(self, who: Name) -> None:
        if self.up(who):
            self.pool.daemons[who].feed(events.Accept(7, "we know", loss=True, empty=True))

    def restore(self, who: Name) -> None:
        if self.up(who) and self.pool.disks[who].kept:
            oldest = min(self.pool.disks[who].kept, key=lambda version: version.place)
            self.pool.daemons[who].feed(events.AskRestore(8, oldest, "it was better"))

    def unwanted(self, who: Name) -> None:
        if self.up(who):
            self.pool.daemons[who].feed(events.Unwanted(self.pool.serial))

    def reload(self, who: Name) -> None:
        if self.up(who):
            self.pool.daemons[who].feed(events.Reloaded())


def play_and_assert_convergence(moves: list[tuple[str, Name]]) -> None:
    player = Player()
    for move, who in moves:
        player.play(move, who)
    pool = player.pool
    player.heal(A)
    for name in pool.names:
        player.mend(name)
    pool.wait(LONGEST_RETRY_MS + INTERVAL_MS)
    player.end_leadership()
    for name in pool.names:
        player.accept(name)
    player.lead(A)
    pool.wait(YOUNG_MS)
    assert A in pool.running
    player.write(A)
    pool.wait(LONGEST_RETRY_MS + INTERVAL_MS)
    assert pool.live(A) == pool.live(B) == pool.live(C)
    assert pool.version(A) == pool.version(B) == pool.version(C)
    assert all(one.replica.ready for one in pool.daemons.values())


@pytest.mark.ci
@settings(max_examples=60, deadline=None)
@given(st.lists(MOVES, max_size=40))
@example([("scribble", A), ("lead", A), ("flush", B), ("wipe", A), ("scribble", A)])
@example([("mount", A)])
def test_nothing_is_lost_and_all_copies_converge(moves: list[tuple[str, Name]]) -> None:
    """The pool's referees look for lost writes after each installation."""
    play_and_assert_convergence(moves)
