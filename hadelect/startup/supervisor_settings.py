"""Turns the configuration into the supervisor's settings."""

import pwd

from hadelect.config.model import Config, ControlleeSpec
from hadelect.schedulers.table import default_environment
from hadelect.supervisor.packets import Body
from hadelect.supervisor.spec import ConfigurationError, Spec
from hadelect.system.accounts import groups_of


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
        "may_be_unfenced": config.allow_unfenced,
    }


def adjust_body(config: Config, program: Body | None) -> Body:
    """Build the supervisor's command for a reload. `program` is None if it has not changed."""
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
        "groups": groups_of(found),
    }
