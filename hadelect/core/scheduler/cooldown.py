"""Cooldowns, which keep the scheduler from moving back and forth.

Some trouble shows only while a member leads: for example, its scheduler crashes. Once that member
has handed over, it looks well again. So for some minutes, other head nodes are preferred to it. The
move back to a primary that fails whenever it leads is delayed, too.
"""

# The rules:
#
# 1. After a leader has handed over because of its own trouble, other head nodes are preferred for a
#    cooldown. If the trouble returns soon after it leads again (a relapse), the cooldown doubles.
#    Trouble that a standby finds as well, such as an empty collector, needs no cooldown: the member
#    is not ready for exactly as long as that trouble lasts.
# 2. A member in its cooldown still leads if no other member can (queries/blockers.py).
# 3. A leader whose scheduler runs hands over ("makes way") only to a member that is ready. If both
#    have made way before, the trouble is probably the same on both, and the scheduler stays where
#    it is. A member that leads without trouble for half a cooldown has shown that its trouble is
#    over.
# 4. A primary that crashes has forgotten its cooldown when it returns. So the member that takes
#    over counts these crashes, and makes the primary wait.

from hadelect.core.events import MakeWay
from hadelect.core.frozen import replace
from hadelect.core.queries.ranking import is_candidate_peer
from hadelect.core.state import Draft, PrimaryReturns, State
from hadelect.core.texts.log_events import Kind
from hadelect.core.vocabulary import PLANNED, Cause, Millis, Name, Rules

RELAPSES_COUNTED = 6  # Further relapses do not double the cooldown again.


def length_ms(rules: Rules, relapses: int) -> int:
    """Return the length of a cooldown that follows `relapses` earlier cooldowns in a row."""
    return rules.unfit_cooldown_ms << min(relapses, RELAPSES_COUNTED)


def begin(rules: Rules, state: Draft) -> None:
    """Begin the cooldown of a leader that is about to resign because of its own trouble.

    It counts as a relapse only if this leadership was shorter than twice HAD_RESTART_WINDOW.
    """
    relapses = state.relapses if state.now - state.since < 2 * rules.restart_window_ms else 0
    state.fitness = replace(state.fitness, until=Millis(state.now + length_ms(rules, relapses)))
    state.relapses = relapses + 1


def end(state: Draft) -> None:
    state.fitness = replace(state.fitness, controllee="", state="", trouble="", until=None)


def watch_leader(rules: Rules, state: Draft) -> None:
    """Clear this leader's `has_made_way` once it has led without trouble for half a cooldown."""
    fitness = state.fitness
    if fitness.unready:
        state.fitness = replace(fitness, troubled_at=state.now)
    elif state.now - max(state.since, fitness.troubled_at) >= rules.unfit_cooldown_ms // 2:
        state.fitness = replace(fitness, has_made_way=False)


def make_way_refusal(rules: Rules, state: State, asked: MakeWay) -> str:
    """Return why a move to `asked.to` would not help against this leader's trouble, or ""."""
    view = state.peer(asked.to) if asked.to in rules.peers else None
    if view is None or view.peer_state is None or not is_candidate_peer(rules, view, state.now):
        return f"{asked.to} could not lead"
    if view.peer_state.unready:
        return f"{asked.to} is not ready either"
    if view.peer_state.has_made_way and state.fitness.has_made_way:
        return f"{asked.to} had trouble as leader, too"
    return ""


# --- A primary that crashes whenever it leads ---


def on_primary_served(state: Draft) -> None:
    """Store the time at which this leader begins to hand over to the primary.

    If this member has to take over again soon after that time, it counts that as a failure of the
    primary.
    """
    state.primary = replace(state.primary, served_at=state.now)


def on_primary_declined(rules: Rules, state: Draft) -> None:
    """Ignore the primary's requests for one cooldown, because it has failed to take over.

    The scheduler was stopped for the primary in vain, and that must not happen again at once.
    """
    state.primary = replace(state.primary, waits_until=Millis(state.now + length_ms(rules, 0)))


def on_elected(rules: Rules, state: Draft, old: Name | None, cause: Cause) -> None:
    """End this new leader's cooldown, and count a failure of the primary if there was one.

    The primary has failed if it has not left on purpose, and we had handed over to it less than
    HAD_RESTART_WINDOW ago. After HAD_RESTART_LIMIT failures in a row, the primary must wait for a
    cooldown. Each further failure doubles that wait.
    """
    end(state)
    if old is None or old != rules.primary:
        return
    is_soon = state.now - state.primary.served_at < rules.restart_window_ms
    failures = state.primary.failures + 1 if is_soon and cause not in PLANNED else 0
    state.primary = PrimaryReturns(failures=failures)
    if failures >= rules.restart_limit:
        wait_ms = length_ms(rules, failures - rules.restart_limit)
        state.primary = replace(state.primary, waits_until=Millis(state.now + wait_ms))
        state.warn(Kind.PRIMARY_WAITS, primary=old, failures=failures, wait_ms=wait_ms)
