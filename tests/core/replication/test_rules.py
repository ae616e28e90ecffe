"""What a replication daemon knows of its pool."""

from hadelect.core.replication.state import ReplicationRules
from hadelect.core.replication.versions import Version
from hadelect.core.vocabulary import Name, Term, next_term

POOL = tuple(Name(f"cm{number}") for number in range(1, 10))


def test_the_term_offsets_say_which_member_led_a_term() -> None:
    """Members keep their offsets when others leave, so no version changes its author."""
    rules = ReplicationRules(POOL[2], POOL[1:4], term_offsets=(1, 2, 0))
    assert rules.term_offset == 2
    authors = [rules.leader_of(next_term(Term(64), term_offset)) for term_offset in range(4)]
    assert authors == [POOL[3], POOL[1], POOL[2], None]


def test_only_the_owner_of_a_term_has_written_its_versions() -> None:
    for above in (0, 1, 63, 64, 65, 4_000):
        for position, winner in enumerate(POOL):
            version = Version(next_term(Term(above), position), 7, "aa")
            wrote = [me for me in POOL if ReplicationRules(me, POOL).wrote(version)]
            assert wrote == [winner]
