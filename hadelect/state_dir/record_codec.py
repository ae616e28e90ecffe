"""Encodes and decodes election.record, the file with a member's record and list of members.

The JSON keys never change, even if a field is renamed in the code. So a key may differ from the
name of its field in Record.
"""

import json
from typing import Any

from hadelect.core.effects import Record
from hadelect.core.frozen import as_stored, frozen_struct, replace, stored_names
from hadelect.core.replication.versions import StateMark, is_state_id
from hadelect.core.vocabulary import MAX_TERM, Hold, Millis, Name, PoolConfig, PoolSettings, Term
from hadelect.supervisor import double_slot_file

# A new field takes the next format number, a line in SINCE, and one more sample in
# tests/formats. If releases with an older number may still read the file, write that number as
# `readable_by`.
FORMAT = 6
# The fields of Record that format 1 lacks, each with the first format that has it.
SINCE = {
    "file_lease_ms": 2,
    "drained_because": 2,
    "held_until": 3,
    "hold_expired": 3,
    "mode": 4,
    "planned_end": 5,
    "left_early": 6,
}
MARK_SINCE = 5
TERMS = ("term", "led", "promised_term", "planned_end")  # These fields of Record hold a term.


@frozen_struct
class Voters:
    """The names of the pool's head nodes (`members`) and of its witnesses."""

    members: tuple[Name, ...]
    witnesses: tuple[Name, ...] = ()


@frozen_struct
class Memory:
    """The content of the file election.record."""

    voters: Voters
    boot_id: str  # The kernel's id of the boot in which the file was written.
    record: Record | None  # None if this member has never written a record.


def voters_of(record: Record | None) -> Voters | None:
    """Return the voters' list that the pool has agreed on, or None if the record has none."""
    if record is None or record.config is None:
        return None
    return Voters(record.config.now.members, record.config.now.witnesses)


def encode(memory: Memory) -> bytes:
    record = memory.record
    config = record.config if record else None
    body = {
        "format": FORMAT,
        # A release that knows only format 1 can read the list of members, but does not understand
        # that the pool has changed the list. So after the first change of the agreed configuration,
        # a reader must know format 3. A release with format 3 drops the mode and the state mark.
        # That is safe: without a mark, a later release assumes that a scheduler was started.
        "readable_by": 3 if config and config.number > 1 else 1,
        "boot_id": memory.boot_id,
        "members": memory.voters.members,
        "witnesses": memory.voters.witnesses,
        "record": _fields(record) if record else None,
        "agreed": _agreed(config) if config else None,
    }
    return json.dumps(body, separators=(",", ":")).encode()


def _fields(record: Record) -> dict[str, Any]:
    fields = as_stored(record)
    del fields["config"]
    mark = record.mark
    fields["mark"] = mark and [mark.term, mark.number, mark.state_id]
    return fields


def decode(content: bytes) -> Memory:
    """Parse the content of election.record.

    Raises KeyError, TypeError or ValueError if the content is damaged. Raises
    double_slot_file.NewerSlotError if only a newer release can read it.
    """
    body = json.loads(content)
    if not isinstance(body, dict):
        raise TypeError("not a JSON object")
    number = double_slot_file.format_of(body, FORMAT)
    voters = Voters(_names(body["members"]), _names(body["witnesses"]))
    record = _record(body["record"], number) if body["record"] is not None else None
    if record is not None and number >= 2 and body["agreed"] is not None:
        record = replace(record, config=_config(body["agreed"], voters))
    return Memory(voters, str(body["boot_id"]), record)


def _names(listed: Any) -> tuple[Name, ...]:
    if not isinstance(listed, list) or not all(isinstance(name, str) and name for name in listed):
        raise ValueError(f"{listed!r} is not a list of members")
    return tuple(Name(name) for name in listed)


def _record(body: dict[str, Any], number: int) -> Record:
    """Parse the JSON object of a record, which was written in the format `number`.

    Raises ValueError if a field of that format is missing or invalid. No default is used, because
    the missing field may have been a promise.
    """
    known, fields = {}, stored_names(Record)
    for name, default in as_stored(Record()).items():
        if name in {"config", "mark"} or SINCE.get(name, 1) > number:
            continue
        if name not in body:
            raise ValueError(f"{name} is missing")
        value = body[name]
        may_be_none = default is None and value is None
        wanted = str if default is None else type(default)
        if not may_be_none and type(value) is not wanted:
            raise ValueError(f"{name} is {value!r}")
        if name in TERMS and not 0 <= value <= MAX_TERM:
            raise ValueError(f"{name} is {value}, but at most {MAX_TERM} is allowed")
        known[fields[name]] = value
    return Record(**known, mark=_mark(body["mark"]) if number >= MARK_SINCE else None)


def _mark(stored: Any) -> StateMark | None:
    match stored:
        case None:
            return None
        case [int(term), int(number), str(state_id)] if (
            0 <= term <= MAX_TERM and number >= 0 and is_state_id(state_id)
        ):
            return StateMark(Term(term), number, state_id)
    raise ValueError(f"mark is {stored!r}")


def config_to(config: PoolConfig) -> dict[str, Any]:
    """Return the pool's agreed configuration as a JSON object."""
    now = config.now
    return {"members": now.members, "witnesses": now.witnesses, "agreed": _agreed(config)}


def config_from(body: dict[str, Any]) -> PoolConfig:
    """Reverse `config_to`. Raises KeyError, TypeError or ValueError if the object is damaged."""
    return _config(body["agreed"], Voters(_names(body["members"]), _names(body["witnesses"])))


# --- The agreed configuration ---
#
# The lists in force are in the keys "members" and "witnesses" already, where the first release
# reads them too. During a change, the key "before" has the old lists. The file has little room. So
# if a name in the old lists is also in the lists in force, it is written as its index there.


def _agreed(config: PoolConfig) -> dict[str, Any]:
    now, before = config.now, config.before
    places = {name: place for place, name in enumerate(now.voters)}
    return {
        "term": config.term,
        "number": config.number,
        "seats": now.term_offsets,
        "lease_ms": now.lease_ms,
        "hold": now.hold and as_stored(now.hold),
        **_machines(now),
        "before": before
        and {
            "members": [places.get(name, name) for name in before.members],
            "witnesses": [places.get(name, name) for name in before.witnesses],
            "seats": before.term_offsets,
            "lease_ms": before.lease_ms,
            "hold": before.hold and as_stored(before.hold),
            **_machines(before),
        },
    }


def _machines(settings: PoolSettings) -> dict[str, Any]:
    """Return {"machines": [[index, machine id], …]}, or {} if the list is empty.

    There is an entry only if two machines have used the same member name. It says which machine may
    use the name at that index of `settings.voters`. Earlier releases ignore this key.
    """
    places = [[settings.voters.index(name), machine] for name, machine in settings.machines]
    return {"machines": places} if places else {}


def _config(body: dict[str, Any], voters: Voters) -> PoolConfig:
    now = _settings(body, voters.members, voters.witnesses)
    before = None
    if (old := body["before"]) is not None:
        members, witnesses = (
            _names([now.voters[each] if isinstance(each, int) else each for each in old[key]])
            for key in ("members", "witnesses")
        )
        before = _settings(old, members, witnesses)
    term, number = body["term"], body["number"]
    if not isinstance(term, int) or not 0 < term <= MAX_TERM or not isinstance(number, int):
        raise ValueError(f"the agreed configuration has term {term!r} and number {number!r}")
    return PoolConfig(Term(term), number, now, before)


def _hold(body: dict[str, Any]) -> Hold:
    fields = stored_names(Hold)
    return Hold(**{fields[key]: value for key, value in dict(body).items()})


def _settings(
    body: dict[str, Any], members: tuple[Name, ...], witnesses: tuple[Name, ...]
) -> PoolSettings:
    term_offsets, lease_ms = body["seats"], body["lease_ms"]
    if not isinstance(lease_ms, int) or len(set(term_offsets)) != len(members + witnesses):
        raise ValueError(
            f"the agreed configuration has the lease {lease_ms!r} and term offsets {term_offsets!r}"
        )
    hold = None if body["hold"] is None else _hold(body["hold"])
    if hold is not None and hold.holder not in members:
        raise ValueError(f"the pool is paused or disabled on {hold.holder}, which is not a member")
    voters = dict(enumerate(members + witnesses))
    machines = tuple([(voters[place], str(one)) for place, one in body.get("machines", ())])
    return PoolSettings(
        members, witnesses, tuple(map(int, term_offsets)), Millis(lease_ms), hold, machines
    )
