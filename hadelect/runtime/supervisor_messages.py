"""Builds the daemon's commands to the supervisor, and turns the supervisor's answers into events.

The functions that read an answer raise JunkError if it is invalid.
"""

import os
import pwd
from collections.abc import Iterable

from hadelect.config.errors import printable
from hadelect.config.model import Config, ControlleeSpec
from hadelect.core.events import ControlleeChanged
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Term
from hadelect.runtime.clock import wall_clock
from hadelect.schedulers.table import default_environment
from hadelect.supervisor.packets import Body, number, prose, text, truth
from hadelect.supervisor.spec import ConfigurationError, Spec

CHARACTERS_SHOWN = 150  # Each line of the scheduler's stderr is cut to this length.


def stop_body(term: int, because: str, *, kill: bool) -> Body:
    """Build the command that stops the scheduler, and forbids another start in `term`.

    With `kill`, the scheduler gets SIGKILL at once.
    """
    return {"do": "stop", "term": term, "kill": kill, "because": because}


def ordered_stop_event(body: Body) -> ControlleeChanged:
    """Return the event for the supervisor's answer to a `stop` command."""
    event = ControlleeChanged(
        Term(number(body, "term")),
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        asked=True,
        secret=text(body, "secret"),
        next_secret_hash=text(body, "next_secret_hash"),
    )
    return _with_kill(event, body)


def own_kill_event(term: Term, because: str) -> ControlleeChanged:
    """Return the event for a scheduler that the daemon itself has killed."""
    event = ControlleeChanged(term, ControlleeState.STOPPED, because=because, asked=True)
    return replace(event, killed=because, since=wall_clock())


def _with_kill(event: ControlleeChanged, body: Body) -> ControlleeChanged:
    if not body.get("killed"):  # A supervisor before 0.5.0 never sends this key.
        return event
    return replace(event, killed=prose(body, "killed"), since=wall_clock())


def exit_event(term: Term, body: Body) -> ControlleeChanged:
    """Return the event for an exit of the scheduler that no `stop` command has caused."""
    event = ControlleeChanged(
        term,
        ControlleeState.STOPPED,
        because=prose(body, "because"),
        exec_failed=truth(body, "exec_failed"),
        lacks_state=body.get("lacks_state") is True,  # An older supervisor does not send it.
    )
    return _with_kill(event, body)


def with_stderr(because: str, lines: Iterable[str]) -> str:
    """Add the scheduler's last lines of stderr to the reason for its exit."""
    text = " / ".join(printable(line)[:CHARACTERS_SHOWN] for line in lines)
    return f"{because}; stderr: {text}" if text else because


def failed_stop_event(body: Body) -> ControlleeChanged:
    term, because = Term(number(body, "term")), prose(body, "because")
    return ControlleeChanged(term, ControlleeState.STOP_FAILED, because=because)


def program_body(config: Config) -> Body:
    """Return the scheduler's command line, environment and user, as the supervisor needs them.

    Raises ValueError, with the remedy, if the user does not exist. The daemon looks the user up,
    because a directory service may hang, and the supervisor must never hang.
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
    """Return the command line, environment and user for the scheduler's first start after a reload.

    Return None on a witness, and if another service manager starts the scheduler. Raises
    ValueError, with the remedy, if the user does not exist, or if hadelect may not switch
    to that user.
    """
    if config.witness or config.controllee.external:
        return None
    try:
        Spec(configure_body(config)).check_user()
    except ConfigurationError as error:
        raise ValueError(str(error)) from error
    return program_body(config)


def configure_body(config: Config) -> Body:
    """Raise ValueError, with the remedy, if the scheduler's user does not exist."""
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
    """Build the command for a reload. `program` is None if the program has not changed."""
    return {"do": "adjust", **_stop_settings(config.controllee), **(program or {})}


def _stop_settings(controllee: ControlleeSpec) -> Body:
    return {
        "stop_signal": controllee.stop_signal,
        "stop_timeout_ms": int(controllee.stop_timeout * 1000),
        "start_grace_ms": int(controllee.start_grace * 1000),
    }


def _external(controllee: ControlleeSpec) -> Body | None:
    """Describe a scheduler that another service manager runs. Return None if hadelect runs it."""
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
    """Look up the scheduler's user. Raises ValueError, with the remedy, if there is none."""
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
