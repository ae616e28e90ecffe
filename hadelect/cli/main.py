"""The command `hadelect`, which finds the sub-command and shows the user no traceback.

A sub-command is imported only when it is used. `--help` and `--version` import no sub-command, and
only the commands that talk to members load gRPC.
"""

import errno
import os
import sys
from typing import NoReturn

import click

from hadelect import __version__
from hadelect.admin.client.failure import Exit
from hadelect.cli.options import CommandTable, LazyGroup
from hadelect.cli.output import close_stdout, warn
from hadelect.cli.pool_option import pool_option
from hadelect.system.manual import manual

# `hadelect --help` shows one section for each task. Each sentence must fit into 63 columns.
TASKS: dict[str, CommandTable] = {
    "Look at the pool": {
        "status": (
            "hadelect.cli.status",
            "status",
            "Show the leader, all members, and what is wrong.",
        ),
        "explain": (
            "hadelect.cli.status",
            "explain",
            "Explain why a member is or is not the leader.",
        ),
        "leader": ("hadelect.cli.leader", "leader", "Print only the leader's name, for scripts."),
        "history": ("hadelect.cli.history", "history", "Show what has changed, when, and why."),
        "help": ("hadelect.cli.help", "help_", "Explain a fault that `status` has named."),
        "lost": ("hadelect.cli.lost", "lost", "Show the jobs that were lost in a failover."),
    },
    "Move or restart the scheduler": {
        "handover": ("hadelect.cli.admin", "handover", "Move the scheduler to another head node."),
        "restart": ("hadelect.cli.admin", "restart", "Restart the scheduler on the leader."),
        "drain": ("hadelect.cli.admin", "drain", "Tell a head node not to lead."),
        "undrain": ("hadelect.cli.admin", "undrain", "Let a drained head node lead again."),
    },
    "Stop failovers for maintenance": {
        "pause": (
            "hadelect.cli.hold",
            "pause",
            "Leave the scheduler alone: do not restart or move it.",
        ),
        "resume": ("hadelect.cli.hold", "resume", "End a pause."),
        "disable": (
            "hadelect.cli.hold",
            "disable",
            "Run the scheduler on one head node, without failovers.",
        ),
        "enable": ("hadelect.cli.hold", "enable", "Allow failovers again after `disable`."),
    },
    "Repair": {
        "retry": ("hadelect.cli.admin", "retry", "Make a repaired head node fit again."),
        "state": (
            "hadelect.cli.replication",
            "state",
            "List, back up or restore the state.",
        ),
        "replay": (
            "hadelect.cli.replay",
            "replay",
            "Show what a member has received and decided in elections.",
        ),
    },
    "Set up or change the pool": {
        "init": (
            "hadelect.cli.init",
            "init",
            "Write the configuration and the certificates of a member.",
        ),
        "activate": ("hadelect.cli.activate", "activate", "Let hadelect run the scheduler."),
        "deactivate": (
            "hadelect.cli.activate",
            "deactivate",
            "Give the scheduler back to its own service.",
        ),
        "reload": (
            "hadelect.cli.admin",
            "reload",
            "Make this member read its configuration again.",
        ),
        "member": ("hadelect.cli.membership", "member", "List, add, remove or replace members."),
        "certs": ("hadelect.cli.certs", "certs", "List, issue or renew certificates."),
        "lock": ("hadelect.cli.lock", "lock", "Create the lock of a pool in mode lock."),
    },
    "Test and monitor": {
        "check": ("hadelect.cli.check", "check", "Check the configuration or the running pool."),
        "drill": ("hadelect.cli.drill", "drill", "Test that each head node can run the scheduler."),
        "monitor": (
            "hadelect.cli.monitor",
            "monitor",
            "Report failures of the pool by mail. Run it regularly.",
        ),
        "demo": (
            "hadelect.cli.demo.main",
            "demo",
            "Watch failovers of a toy scheduler on this machine.",
        ),
    },
    "Run the daemons (systemd usually does this)": {
        "had": (
            "hadelect.cli.had",
            "had",
            "Run HAD, which elects the leader and starts the scheduler.",
        ),
        "replication": (
            "hadelect.cli.had",
            "replication",
            "Run the replication daemon, which copies the state.",
        ),
    },
}
COMMANDS = {name: entry for commands in TASKS.values() for name, entry in commands.items()}

_DISK_FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
# Patroni, Pacemaker, Slurm and etcd use these words. A user who types one is shown our command.
OTHERS_WORDS = {
    **dict.fromkeys(("switchover", "failover", "takeover", "move", "promote"), "handover"),
    "start": "activate",
    "maintenance": "pause",
    "standby": "drain",
    "unstandby": "undrain",
    **dict.fromkeys(("list", "members", "show"), "status"),
    **dict.fromkeys(("cleanup", "reset"), "retry"),
    **dict.fromkeys(("add", "remove"), "member"),
}


@click.group(
    cls=LazyGroup,
    table=COMMANDS,
    sections=TASKS,
    others_words=OTHERS_WORDS,
    params=[pool_option()],
    epilog=f"\b\nThe manual is in {manual()}",  # After \b, click does not wrap the path.
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name="hadelect", message="%(prog)s %(version)s")
def cli() -> None:
    """Keep exactly one batch scheduler running on a few head nodes.

    A pool consists of members. A member is a head node, which can run the scheduler, or a witness,
    which only votes. The members elect one head node as the leader, and only the leader runs the
    scheduler.

    To try hadelect, run `hadelect demo`. On real machines, `hadelect init` writes a pool's files,
    `hadelect activate` takes the scheduler over, and `hadelect status` says whether all is well.
    To read about a command, run `hadelect COMMAND --help`.
    """


def main() -> NoReturn:
    if sys.platform != "linux":
        click.echo(f"hadelect needs Linux, but this system is {sys.platform}.", err=True)
        sys.exit(int(Exit.USAGE))
    try:
        answer = cli.main(prog_name="hadelect", standalone_mode=False)
        code = answer if isinstance(answer, int) else int(Exit.OK)
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message(), err=True)
        code = int(Exit.USAGE)
    except click.UsageError as error:
        click.echo(_usage_text(error), err=True)
        code = int(Exit.USAGE)
    except click.Abort, KeyboardInterrupt:
        code = int(Exit.INTERRUPTED)
    except OSError as error:
        code = _cannot_write(error)
    except Exception as error:  # noqa: BLE001 - A bug is reported in one line.
        code = int(Exit.INTERNAL)
        _report_bug(error)
    sys.exit(code)


def _cannot_write(error: OSError) -> int:
    """Report an unhandled OSError as a full disk behind stdout, or else as a bug."""
    if error.filename is not None or error.errno not in _DISK_FULL:
        _report_bug(error)
        return int(Exit.INTERNAL)
    close_stdout()
    click.echo(f"hadelect: the answer cannot be written: {error.strerror}", err=True)
    return int(Exit.CANNOT_WRITE)


def _usage_text(error: click.UsageError) -> str:
    where = error.ctx.command_path if error.ctx else "hadelect"
    text = error.format_message().rstrip(".")
    if isinstance(error, click.NoSuchOption) and (hint := _option_hint(error)):
        text = f"{error.message.rstrip('.')}; {hint}"
    return f"hadelect: {text}{' See' if text.endswith('?') else '; see'} `{where} --help`"


def _option_hint(error: click.NoSuchOption) -> str:
    """Return advice for an option that is written as other programs take it, or ""."""
    command = error.ctx.command if error.ctx else cli
    if isinstance(command, click.Group) and error.option_name in {"--config", "--set", "--format"}:
        return "write it after the command"
    has_format = any("--format" in parameter.opts for parameter in command.params)
    return "did you mean --format json?" if has_format and error.option_name == "--json" else ""


def _report_bug(error: Exception) -> None:
    """Report an unexpected exception in one line, or raise it if $HADELECT_TRACEBACK is set."""
    if os.environ.get("HADELECT_TRACEBACK"):
        raise error
    what = f"{type(error).__name__}: {error}"
    warn(f"internal error, please report it: {what} (HADELECT_TRACEBACK=1 shows where)")


if __name__ == "__main__":
    main()
