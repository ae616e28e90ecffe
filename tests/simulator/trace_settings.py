"""The settings of one member that a trace can change, by name and value."""

from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind, Arbitration, Millis, Name, Rules

UNITS = {"ms": 1, "s": 1000, "h": 3_600_000}


class UnknownCommand(Exception):
    """A line of a trace file is no valid command."""


def millis(text: str) -> int:
    """`2.5s` -> 2500."""
    number = text.rstrip("hms")
    return round(float(number) * UNITS[text[len(number) :]])


def configured(rules: Rules, name: str, value: str) -> Rules:
    identity = rules.identity
    match name:
        case "arbitration":
            return replace(rules, identity=replace(identity, arbitration=Arbitration(value)))
        case "controllee":
            return replace(rules, identity=replace(identity, controllee=value))
        case "members":
            members = tuple(Name(word) for word in value.split(","))
            return replace(rules, identity=replace(identity, members=members))
        case "lease":
            return replace(rules, lease_ms=Millis(millis(value)))
        case "heartbeat":
            return replace(rules, heartbeat_ms=Millis(millis(value)))
        case "margin":
            return replace(rules, margin_ms=Millis(millis(value)))
        case "actions":
            actions = tuple(ActionKind(word) for word in value.split(",") if word)
            return replace(rules, actions=actions)
        case "primary":
            return replace(rules, use_primary=value == "yes")
    raise UnknownCommand(f"configure {name}")
