"""The command `hadelect`: finds the sub-command, and lets no traceback reach a user.

A sub-command is imported when it is used; `--help` and `--version` import none, and only
commands that talk to members load gRPC.
"""

import errno
import os
import sys
from typing import NoReturn

import click

from hadelect import __version__
from hadelect.cli.options import LazyGroup
from hadelect.cli.output import Exit, close_stdout, print_line
from hadelect.cli.pool_option import pool_option

# Name -> (module, attribute, what `hadelect --help` says).
COMMANDS = {
    "init": ("hadelect.cli.init", "init", "Set up a member: configuration, TLS, units."),
    "activate": ("hadelect.cli.activate", "activate", "Put the scheduler under hadelect."),
    "deactivate": ("hadelect.cli.activate", "deactivate", "Give it back to its own service."),
    "had": ("hadelect.cli.had", "had", "Run this central manager's HAD in the foreground."),
    "replication": ("hadelect.cli.had", "replication", "Run its replication daemon."),
    "status": ("hadelect.cli.status", "status", "Show the pool: who leads, who could."),
    "leader": ("hadelect.cli.leader", "leader", "Print the leader's HAD_LIST entry."),
    "explain": ("hadelect.cli.status", "explain", "Say why a member is or is not leader."),
    "history": ("hadelect.cli.history", "history", "Show what changed, when and why."),
    "lost": ("hadelect.cli.lost", "lost", "Show the jobs that a failover has lost."),
    "replay": ("hadelect.cli.replay", "replay", "Replay what a flight recorder kept."),
    "handover": ("hadelect.cli.admin", "handover", "Move the leadership, planned, no overlap."),
    "drill": ("hadelect.cli.drill", "drill", "Prove that every member can run the scheduler."),
    "drain": ("hadelect.cli.admin", "drain", "Keep a member from leading."),
    "undrain": ("hadelect.cli.admin", "undrain", "Let a drained member lead again."),
    "retry": ("hadelect.cli.admin", "retry", "Forget a member's failures, once repaired."),
    "restart": ("hadelect.cli.admin", "restart", "Restart the scheduler where it runs."),
    "pause": ("hadelect.cli.hold", "pause", "Maintenance: leave the scheduler alone."),
    "resume": ("hadelect.cli.hold", "resume", "End a pause."),
    "disable": ("hadelect.cli.hold", "disable", "One member runs the scheduler, without HA."),
    "enable": ("hadelect.cli.hold", "enable", "High availability again."),
    "member": ("hadelect.cli.membership", "member", "See, add, remove, replace members."),
    "certs": ("hadelect.cli.certs", "certs", "Show, issue and renew certificates."),
    "lock": ("hadelect.cli.lock", "lock", "Make the lock of mode lock by hand."),
    "reload": ("hadelect.cli.admin", "reload", "Read the configuration again, nothing moves."),
    "state": ("hadelect.cli.replication", "state", "See, restore, accept replicated state."),
    "check": ("hadelect.cli.check", "check", "Judge a configuration or the running pool."),
    "monitor": ("hadelect.cli.monitor", "monitor", "Announce failures of the HA itself, for cron."),
    "demo": ("hadelect.demo.main", "demo", "See failovers on this machine, with a toy scheduler."),
}

_DISK_FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
# What Patroni, Pacemaker, Slurm and etcd call it.
OTHERS_WORDS = {
    **dict.fromkeys(("switchover", "failover", "takeover", "move", "promote"), "handover"),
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
    others_words=OTHERS_WORDS,
    params=[pool_option()],
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name="hadelect", message="%(prog)s %(version)s")
def cli() -> None:
    """Exactly one scheduler on a few central managers.

    A member runs `hadelect had`; everything else asks members or tells them something. Start with
    `hadelect demo`.
    """


def main() -> NoReturn:
    """The console script. Usage errors exit 64, configuration 78, Ctrl-C 130, our own bugs 70."""
    try:
        answer = cli.main(prog_name="hadelect", standalone_mode=False)
        code = answer if isinstance(answer, int) else int(Exit.OK)
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message(), err=True)
        code = int(Exit.USAGE)
    except click.UsageError as error:
        click.echo(_usage_text(error), err=True)
        code = int(Exit.USAGE)
    except click.ClickException as error:
        error.show()
        code = error.exit_code
    except (click.Abort, KeyboardInterrupt):
        code = int(Exit.INTERRUPTED)
    except OSError as error:
        code = _cannot_write(error)
    except Exception as error:  # noqa: BLE001 - The composition root: our bug, in one line.
        code = int(Exit.INTERNAL)
        _report_bug(error)
    sys.exit(code)


def _cannot_write(error: OSError) -> int:
    """The disk behind stdout is full. (LazyGroup handles a reader that has gone.)"""
    if error.filename is not None or error.errno not in _DISK_FULL:
        _report_bug(error)
        return int(Exit.INTERNAL)
    close_stdout()
    click.echo(f"hadelect: the answer cannot be written: {error.strerror}", err=True)
    return int(Exit.CANNOT_WRITE)


def _usage_text(error: click.UsageError) -> str:
    where = error.ctx.command_path if error.ctx else "hadelect"
    text = error.format_message().rstrip(".")
    return f"hadelect: {text}{' See' if text.endswith('?') else '; see'} `{where} --help`"


def _report_bug(error: Exception) -> None:
    if os.environ.get("HADELECT_TRACEBACK"):
        raise error
    what = f"{type(error).__name__}: {error}"
    print_line(
        f"hadelect: internal error, please report it: {what} (HADELECT_TRACEBACK=1 shows where)",
        err=True,
    )


if __name__ == "__main__":
    main()
