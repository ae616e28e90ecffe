"""Immutable values: written and type-checked as dataclasses, made by msgspec.

A daemon has some 200 such classes, and each step makes a few new values. With real dataclasses,
generating their methods took a fifth of the daemon's start, and running them took most of the
simulator's time.
"""

from functools import cached_property
from types import new_class
from typing import TYPE_CHECKING, Any, TypeVar, dataclass_transform

import msgspec

T = TypeVar("T")

if TYPE_CHECKING:
    from dataclasses import replace as replace  # noqa: PLC0414 - re-exported

    class Frozen(msgspec.Struct):
        """The base of an immutable class that has a mutable subclass. The type checker allows no
        such pair: it takes both for mutable, and only the interpreter refuses an assignment.
        """

else:
    replace = msgspec.structs.replace

    class Frozen(msgspec.Struct, frozen=True):
        pass


@dataclass_transform(frozen_default=True)
def frozen_struct(kind: type[T]) -> type[T]:
    """Build a msgspec.Struct from annotated fields; `dataclasses.asdict` does not work on it.

    A class with a `cached_property` gets a __dict__ for it. A copy computes the value again.
    """
    body = {k: v for k, v in vars(kind).items() if k not in {"__dict__", "__weakref__"}}
    caches = any(isinstance(member, cached_property) for member in body.values())
    options = {"frozen": True, "dict": caches}
    return new_class(kind.__name__, (msgspec.Struct,), options, lambda to: to.update(body))


astuple = msgspec.structs.astuple


def is_frozen(kind: Any) -> bool:
    """Whether `kind` was made by `frozen_struct`."""
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)


def names_of(kind: Any) -> tuple[str, ...]:
    """The names of the fields, in order."""
    names: tuple[str, ...] = kind.__struct_fields__
    return names


# Fields that have another name on disk. Users and older releases read it: if you rename a stored
# field, add a row.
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
    """For each field, in order: its name on disk, and in the code."""
    return {_STORED_NAMES.get(name, name): name for name in names_of(kind)}


def as_stored(value: Any) -> dict[str, Any]:
    return {key: getattr(value, name) for key, name in stored_names(type(value)).items()}


def asdict(value: Any) -> dict[str, Any]:
    """The fields as a dict; their values are not converted."""
    return msgspec.structs.asdict(value)
