"""Starting situations for the tests of the policy, and functions that inspect a PolicyPool."""

from hadelect.core.replication import events
from hadelect.core.replication.effects import Concern, Install
from hadelect.core.replication.events import WorkFailure
from hadelect.core.replication.lag import lag_ms
from hadelect.core.replication.versions import BreakCause
from hadelect.core.vocabulary import Name
from tests.core.replication.policy_pool import (
    ADVERT_MS,
    ANSWER_MS,
    STARTUP_MS,
    A,
    B,
    C,
    PolicyPool,
    term,
)

FIRST, SECOND, THIRD = term(1, A), term(2, B), term(3, C)
ALL = (A, B, C)
ALARM, KEPT, LEFTOVER = Concern.ALARM, Concern.KEPT, Concern.LEFTOVER
AGAIN = term(4, A)  # A later term of the first leader.


def pool_with_leader() -> PolicyPool:
    """Return a pool in which A leads, and every member has the write 1."""
    pool = PolicyPool()
    pool.start()
    pool.lead(A, FIRST)
    pool.write(A, 1)
    return pool


def crash_leader(pool: PolicyPool) -> PolicyPool:
    """Stop A with its scheduler, and tell the others that nobody leads."""
    pool.stop(A)
    pool.running.discard(A)
    pool.tell_leader(None)
    return pool


def ask_for_permit(pool: PolicyPool, name: str, number: int) -> tuple[bool, str]:
    """Let the member win its `number`-th term, and return the daemon's answer."""
    who = next(one for one in ALL if one == name)
    pool.prepare(who, term(number, who))
    pool.wait(ANSWER_MS)
    answer = pool.answer(who)
    assert answer
    return answer.ok, answer.because


def pool_with_lost_state() -> PolicyPool:
    """Return a pool in which only B is left, whose files are deleted and cannot be rebuilt."""
    pool = pool_with_leader()
    crash_leader(pool)
    pool.stop(C)
    pool.daemons[B].fails[Install] = WorkFailure.GONE
    pool.daemons[B].delete_files()
    pool.run()
    return pool


def last_break_cause(pool: PolicyPool, name: Name = A) -> BreakCause | None:
    held = pool.disks[name].held
    assert held is not None
    return held.last_break.cause if held.last_break else None


def all_have(pool: PolicyPool, *numbers: int) -> bool:
    return all(pool.live(name) == list(numbers) for name in ALL)


def nothing_is_saved(pool: PolicyPool) -> bool:
    return not any(pool.saved(name) for name in ALL)


def stopped_pool() -> PolicyPool:
    """Return a pool in which every member has A's write 1, and nobody leads any more."""
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    pool.end()
    pool.wait(ADVERT_MS)
    return pool


def paused_pool() -> PolicyPool:
    pool = pool_with_leader()
    pool.wait(STARTUP_MS)
    pool.pause(A, FIRST)
    pool.wait(ADVERT_MS)
    return pool


def lag(pool: PolicyPool, name: Name) -> int:
    """Return the member's lag at this instant."""
    one = pool.daemons[name]
    one.feed(events.Tick())
    return lag_ms(one.rules, one.state)
