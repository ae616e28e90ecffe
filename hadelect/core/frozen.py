"""Makes immutable classes that are written like dataclasses, but built by msgspec.

A daemon has some 200 such classes, and each step makes a few new values. Real dataclasses are too
slow: generating their methods takes a fifth of the daemon's start, and running these methods takes
most of the simulator's time.
"""

from functools import cached_property
from types import new_class
from typing import TYPE_CHECKING, Any, dataclass_transform

import msgspec

if TYPE_CHECKING:
    from dataclasses import replace as replace  # noqa: PLC0414 - re-exported

    class Frozen(msgspec.Struct):
        """The base class for an immutable struct (State) that has a mutable subclass (Draft).

        mypy forbids a mutable subclass of a frozen class. So mypy sees this definition, which is
        not frozen. At run time, a frozen definition replaces it.
        """

else:
    replace = msgspec.structs.replace

    class Frozen(msgspec.Struct, frozen=True):
        pass


# In JSON, the structs of these modules name their class, as in {"is": "Tick"}. A flight record
# needs that to tell them apart.
_RECORDED = {
    f"hadelect.core.{name}"
    for name in ("effects", "events", "messages", "record", "state", "vocabulary")
}


@dataclass_transform(frozen_default=True)
def frozen_struct[T](kind: type[T]) -> type[T]:
    """Turn a class with annotated fields into an immutable msgspec.Struct.

    `dataclasses.asdict` does not work on the result. A class with a `cached_property` gets a
    __dict__ for the cached value. A copy made by `replace` computes that value again.
    """
    body = {k: v for k, v in vars(kind).items() if k not in {"__dict__", "__weakref__"}}
    caches = any(isinstance(member, cached_property) for member in body.values())
    options: dict[str, object] = {"frozen": True, "dict": caches}
    if kind.__module__ in _RECORDED:
        options |= {"tag": True, "tag_field": "is", "forbid_unknown_fields": True}
    return new_class(kind.__name__, (msgspec.Struct,), options, lambda to: to.update(body))


astuple = msgspec.structs.astuple


def names_of(kind: Any) -> tuple[str, ...]:
    """Return the names of the fields of a frozen struct or of its class, in order."""
    names: tuple[str, ...] = kind.__struct_fields__
    return names


# These fields have another name on disk than in the code. Users and older releases read the names
# on disk. If you rename a stored field, add a row.
_STORED_NAMES = {
    "action": "errand",
    "action_serial": "errand_serial",
    "actions": "errands",
    "embargo_until": "mute_until",
    "is_pause": "untouched",
    "lease_proposal": "lease_wish",
    "never_saw_leader": "blank",
    "peer_state": "standing",
    "started_without_record": "forgetful",
    "term_offsets": "seats",
    "vote_embargoed": "mute",
}


def stored_names(kind: Any) -> dict[str, str]:
    """Return a dict from each field's name on disk to its name in the code, in field order."""
    return {_STORED_NAMES.get(name, name): name for name in names_of(kind)}


def as_stored(value: Any) -> dict[str, Any]:
    return {key: getattr(value, name) for key, name in stored_names(type(value)).items()}


def asdict(value: Any) -> dict[str, Any]:
    """Return the fields of a frozen struct as a dict. Nested structs are not converted."""
    return msgspec.structs.asdict(value)
