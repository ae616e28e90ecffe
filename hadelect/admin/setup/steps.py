"""The next steps that `init`, `activate`, `deactivate` and `certs` print for the administrator."""

import shlex

from hadelect.admin.setup.carried_file import Purpose
from hadelect.admin.setup.layout import Layout
from hadelect.admin.setup.own_scheduler import state_changed, unit_of
from hadelect.admin.setup.running import Running
from hadelect.admin.setup.sessions import Sessions
from hadelect.config.model import Address
from hadelect.config.shared_place import LOCAL_FILE_SYSTEMS
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT, REPLICATION_UNIT
from hadelect.had.foreign import find_foreign
from hadelect.schedulers.recipe import Instruction, Pool, Recipe
from hadelect.system.manual import manual
from hadelect.system.mounts import file_system_of

START = "systemctl enable --now"
WITHOUT_SYSTEMD = manual("admin/special-set-ups.md", "Running without systemd")
SWITCH_REPLICATION = Instruction(
    "This pool runs, and the new files switch replication on or off. A restart alone may start the"
    " scheduler on an old state. Follow"
    f" {manual('admin/special-set-ups.md', 'Turning replication on or off')}."
)


def ask() -> Instruction:
    return Instruction("Ask the pool:", (f"{HADELECT} status",))


def _start_witness() -> Instruction:
    return Instruction("On every witness:", (f"{START} {HAD_UNIT}",))


def drill(sessions: Sessions) -> Instruction:
    text = "Test the pool once, from any member (in a script, add --yes):"
    if sessions.names:
        text = f"Wait until these sessions have ended: {sessions}. {text}"
    return Instruction(text, (f"{HADELECT} drill",))


def _restart() -> Instruction:
    """HAD stops first, because a leader needs its replication daemon to copy the last changes."""
    return Instruction(
        "This member is already running. Restart hadelect on one machine at a time,"
        " the leader last:",
        (
            f"systemctl stop {HAD_UNIT}",
            f"systemctl try-restart {REPLICATION_UNIT}",
            f"systemctl start {HAD_UNIT}",
        ),
    )


def _end_replication() -> Instruction:
    return Instruction(
        "Nothing is replicated any more. Copy the last leader's state to where all head nodes"
        " will read it. Then, on every head node:",
        (f"systemctl disable {REPLICATION_UNIT}",),
    )


def carry(layout: Layout, hosts: list[str], command: str) -> Instruction:
    """Return the step that copies each host's carried file there and installs it with `command`."""
    lines = [shlex.join(("cd", str(layout.carried_file_of("").parent)))]
    for host in hosts:
        name = shlex.quote(layout.carried_file_of(host).name)
        there = shlex.quote(f"[{host}]:" if ":" in host else f"{host}:")
        install = shlex.join(("ssh", host, f"{command} {name} && rm {name}"))
        lines.append(f"scp {name} {there} && {install} && rm {name}")
    return Instruction(
        f"In each member's firewall, open the ports that `{HADELECT} check config` names. Copy"
        " each file to its machine. Then delete it, because it contains a private key:",
        tuple(lines),
    )


def back_up(layout: Layout) -> Instruction:
    return Instruction(
        f"Back up {layout.authority_key} to a secret place outside this machine. Only this"
        " machine has that key. Without it, you cannot renew a certificate or add a member."
    )


def stop(running: Running) -> list[Instruction]:
    """Return the step that stops the members which cannot work with the new files, if any run."""
    conflicting = running.conflicting
    if not conflicting:
        return []
    names = ", ".join(daemon.name for daemon in conflicting)
    where = "Stop the whole pool: the leader, then each next leader, then the rest"
    if len(conflicting) < len(running.daemons):
        where = f"Stop hadelect on {names}"
    text = (
        f"{conflicting[0].name} {conflicting[0].conflict}. If it goes on beside a member with the"
        f" new files, two schedulers may run. {where}:"
    )
    return [Instruction(text, (f"systemctl stop {HAD_UNIT}", f"systemctl stop {REPLICATION_UNIT}"))]


def of_running(me: Address, pool: Pool, running: Running, *, is_changed: bool) -> list[Instruction]:
    """Return the steps that make a running HAD use the new files, usually by a restart.

    `is_changed` says whether `init` changes any file.
    """
    is_switched = any(daemon.replicates == (not pool.replicates) for daemon in running.daemons)
    if not running.conflicting:
        restart = [_restart()] if is_changed else []
        return [SWITCH_REPLICATION] if is_switched else restart
    steps = []
    if pool.replicates and not any(daemon.replicates for daemon in running.daemons):
        steps += [] if me in pool.witnesses else [_adoption(me, pool)]
    elif is_switched:
        steps += [*_mounts(pool), _end_replication()]
    text = "Only when all of them have stopped and have their new files, on every head node:"
    steps += [Instruction(text, _start(pool))]
    steps += [_start_witness()] if pool.witnesses else []
    steps += [_restart()] if is_changed and running.here not in running.conflicting else []
    return [*steps, ask()]


def _start(pool: Pool) -> tuple[str, ...]:
    replication = f"{REPLICATION_UNIT} " if pool.replicates else ""
    return (f"{START} {replication}{HAD_UNIT}",)


def of_witness(
    me: Address, purpose: Purpose, pool: Pool, scheduler: Recipe | None
) -> list[Instruction]:
    """Return the steps after `init` on a witness. `scheduler` is None if it is not installed."""
    steps = [Instruction("On this machine:", (f"{HADELECT} activate",))]
    if purpose is not Purpose.FOUNDER:
        return [*steps, *_joining(purpose, f"{shlex.quote(me.name)} --witness")]
    if scheduler and (everywhere := scheduler.preparations_everywhere(pool)):
        return [*everywhere, *steps]
    text = (
        "If this machine runs jobs or has the scheduler's commands, it also needs the steps for"
        " such machines that `init` has printed on the head nodes."
    )
    return steps if scheduler and not scheduler.example else [*steps, Instruction(text)]


def of_member(
    me: Address, purpose: Purpose, pool: Pool, scheduler: Recipe, sessions: Sessions
) -> list[Instruction]:
    """Return the steps after `init` on a head node."""
    return [
        *_mounts(pool),
        *scheduler.preparations(pool),
        *_activation(me, purpose, pool, scheduler),
        *_joining(purpose, shlex.quote(me.name)),
        *scheduler.clients(pool),
        drill(sessions),
    ]


def _activation(me: Address, purpose: Purpose, pool: Pool, scheduler: Recipe) -> list[Instruction]:
    activate = (f"{HADELECT} activate",)
    if purpose is not Purpose.FOUNDER:
        return [Instruction("On this machine:", activate)]
    if scheduler.may_be_new:
        return _activation_without_known_unit(me, pool, scheduler)
    text = "Run this on every member, last where the scheduler runs. Running jobs go on:"
    return [Instruction(text, activate)]


def _activation_without_known_unit(me: Address, pool: Pool, scheduler: Recipe) -> list[Instruction]:
    """Return the `activate` steps for a scheduler that may be new, or whose unit is not known."""
    pid, has_state = find_foreign(pool.controllee, pool.state, supervisor=0)[1], state_changed(pool)
    unit = unit_of(pid, scheduler.program) if pid else ""
    has_own_state = has_state and pool.replicates
    host = me.host if pid or has_own_state else pool.members[0].host
    activate = f"{HADELECT} activate"
    # `init` finds only a unit that runs on this machine. For any other unit, it gives this hint.
    hint = (
        "" if scheduler.example else ". If the program has a systemd unit there, add `--unit NAME`"
    )
    steps = [Instruction(f"Run this on every member but {host}{hint}:", (activate,))]
    if unit:
        return [
            *steps,
            Instruction(f"Then on {host}:", (f"{activate} --unit {shlex.quote(unit)}",)),
        ]
    if pid:
        steps.append(
            Instruction(f"On {host}, stop the program (pid {pid}) so that it stays stopped.")
        )
    if has_own_state:
        return [*steps, Instruction(f"Then on {host}{hint}:", (activate,))]
    text = f"Then on {host}{hint}. `--here` confirms that this scheduler runs on no other machine"
    if pool.state and not has_state:
        text += f". If {host} has no state, the scheduler begins without jobs"
    return [*steps, Instruction(f"{text}:", (f"{activate} --here",))]


def for_lost(names: list[str], danger: str) -> list[Instruction]:
    """Return a warning for each member that `activate` or `deactivate` has not reached.

    `danger` is a phrase for the message, such as "its own scheduler may start".
    """
    text = f"When it boots, {danger}. Boot it without a network, and disable that service first."
    return [Instruction(f"{name} was not reached. {text}") for name in names]


def _mounts(pool: Pool) -> list[Instruction]:
    """Return a step for each path of a shared state that is on a local disk here."""
    local = [path for path in pool.state if file_system_of(path) in LOCAL_FILE_SYSTEMS]
    text = "is shared, but here it is on a local disk. Mount it, unless this machine exports it."
    return [] if pool.replicates else [Instruction(f"{path} {text}") for path in local]


def _adoption(me: Address, pool: Pool) -> Instruction:
    """Return the step that gives a pool its first state when the pool begins to replicate."""
    where = "On the head node where the scheduler ran last, if it ever ran,"
    if find_foreign(pool.controllee, pool.state, supervisor=0)[1]:
        where = f"On {me.host}, where the scheduler runs now,"
    adopt = (f"{START} {REPLICATION_UNIT}", f"{HADELECT} state adopt --reason migration")
    return Instruction(f"{where} make its files the pool's state once it has stopped:", adopt)


def _joining(purpose: Purpose, arguments: str) -> list[Instruction]:
    text = "On a member of the pool (if this machine replaces another, use `member replace`):"
    add = Instruction(text, (f"{HADELECT} member add {arguments}",))
    return [add] if purpose is Purpose.NEWCOMER else []
