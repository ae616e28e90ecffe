"""Commands to the supervisor, and how its answers are read."""

import os
import pwd
from collections.abc import Iterable

from hadelect.config.errors import printable
from hadelect.config.model import Config, ControlleeSpec
from hadelect.core.events import ControlleeChanged
from hadelect.core.vocabulary import ControlleeState, Term
from hadelect.schedulers.table import default_environment
from hadelect.supervisor.packets import Body, number, prose, text, truth
from hadelect.supervisor.spec import ConfigurationError, Spec

CHARACTERS_SHOWN = 150  # Characters of each line of the scheduler's stderr.


def stop_body(term: int, because: str, *, kill: bool) -> Body:
    return {"do": "stop", "term": term, "kill": kill, "because": because}


def ordered_stop_event(body: Body) -> ControlleeChanged:
    """The supervisor's answer to our stop. Raises JunkError."""
    return ControlleeChanged(
        Term(number(body, "term")),
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        asked=True,
        secret=text(body, "secret"),
        next_secret_hash=text(body, "next_secret_hash"),
    )


def exit_event(term: Term, body: Body) -> ControlleeChanged:
    """The scheduler ended without our order. Raises JunkError."""
    return ControlleeChanged(
        term,
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        exec_failed=truth(body, "exec_failed"),
        lacks_state=body.get("lacks_state") is True,  # An older supervisor does not send it.
    )


def with_stderr(because: str, lines: Iterable[str]) -> str:
    """Why the scheduler ended, with its last words; they may hold any characters."""
    text = " / ".join(printable(line)[:CHARACTERS_SHOWN] for line in lines)
    return f"{because}; stderr: {text}" if text else because


def failed_stop_event(body: Body) -> ControlleeChanged:
    """Raises JunkError."""
    term, because = Term(number(body, "term")), prose(body, "because")
    return ControlleeChanged(term, ControlleeState.STOP_FAILED, because=because)


def program_body(config: Config) -> Body:
    """What a start runs.

    Raises ValueError, with the remedy, if the scheduler's user does not exist. The user is looked
    up here: a directory service may hang, and the supervisor must not.
    """
    controllee = config.controllee
    argv = () if config.witness else controllee.argv
    return {
        "argv": list(argv),
        "environment": [list(pair) for pair in controllee.environment],
        "defaults": [list(pair) for pair in default_environment(config).items()],
        "user": user_of(controllee) if argv and controllee.user else None,
    }


def next_program(config: Config) -> Body | None:
    """What the next start runs after a reload. None: nothing of ours (a witness, another manager).

    Raises ValueError, with the remedy, if its user does not exist or we may not start it as that.
    """
    if config.witness or config.controllee.external:
        return None
    try:
        Spec(configure_body(config)).check_user()
    except ConfigurationError as error:
        raise ValueError(str(error)) from error
    return program_body(config)


def configure_body(config: Config) -> Body:
    """Build the configuration for the supervisor. Raises ValueError as `program_body`."""
    controllee = config.controllee
    return {
        "do": "configure",
        "state_dir": str(config.state_dir),
        "pool": config.pool,
        "member": config.me.name,
        "controllee": controllee.name,
        **program_body(config),
        "external": None if config.witness else _external(controllee),
        **_stop_settings(controllee),
        "state_lock": str(config.state_lock) if config.replication else "",
        "address": config.service_address.packed.hex() if config.service_address else "",
        "fence": config.fence_tree,
        "may_be_unfenced": config.arbitration == "none" or config.allow_unfenced,
    }


def adjust_body(config: Config, program: Body | None) -> Body:
    """The part of the configuration that a reload may change while the scheduler runs."""
    return {"do": "adjust", **_stop_settings(config.controllee), **(program or {})}


def _stop_settings(controllee: ControlleeSpec) -> Body:
    return {
        "stop_signal": controllee.stop_signal,
        "stop_timeout_ms": int(controllee.stop_timeout * 1000),
        "start_grace_ms": int(controllee.start_grace * 1000),
    }


def _external(controllee: ControlleeSpec) -> Body | None:
    external = controllee.external
    if external is None:
        return None
    return {
        "start": list(external.start),
        "stop": list(external.stop),
        "status": list(external.status),
        "kill": list(external.kill),
        "cgroup": external.cgroup,
        "kill_limit_ms": int(external.kill_timeout * 1000),
        "status_limit_ms": int(external.status_timeout * 1000),
        "status_gap_ms": int(external.status_interval * 1000),
    }


def user_of(controllee: ControlleeSpec) -> Body:
    try:
        found = pwd.getpwnam(controllee.user)
    except KeyError:
        raise ValueError(
            f"{controllee.name}_USER = {controllee.user}: no such user on this host; "
            "create it or correct the line"
        ) from None
    return {
        "name": found.pw_name,
        "home": found.pw_dir,
        "uid": found.pw_uid,
        "gid": found.pw_gid,
        "groups": os.getgrouplist(found.pw_name, found.pw_gid),
    }
