"""Checks that this member could still start the scheduler and store a vote at a failover.

All functions may wait for a disk, so call them in a thread.
"""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from hadelect.config.commands import FENCE, uid_of, why_not_runnable
from hadelect.config.model import Config
from hadelect.schedulers.machine import may_not_run
from hadelect.system.mounts import is_mounted
from hadelect.system.text import printable

LONGEST_FIRST_LINE = 256  # The kernel reads at most this many bytes of a script's #! line.


def why_no_start(config: Config) -> str:
    try:
        return printable(next(unmet_start_needs(config), ""))
    except OSError as error:
        return printable(f"a program that the scheduler's start needs cannot be accessed: {error}")


def unmet_start_needs(config: Config) -> Iterator[str]:
    """Yield each reason why a start of the scheduler would fail here. Raises OSError."""
    scheduler, name = config.controllee, config.controllee.name
    needed = {name: scheduler.argv}
    needed |= {key: spec.argv for key, spec in config.actions if key in {"HAD_PRE_START", FENCE}}
    for variable, argv in needed.items():
        if argv and (why := why_not_runnable(argv[0]) or _lacks_interpreter(argv[0])):
            yield f"{variable}: {argv[0]} {why}"
    for point in config.state_mounts:
        if not is_mounted(point):
            yield f"HAD_STATE_MOUNTS: nothing is mounted at {point}; mount it, or correct the list"
    if other := scheduler.external:
        for suffix, argv in (("_START", other.start), ("_STATUS", other.status)):
            if argv and shutil.which(argv[0]) is None:
                yield f"{name}{suffix} names no program that can be run"
    if scheduler.user and uid_of(scheduler.user) is None:
        yield f"{name}_USER: there is no user {scheduler.user}"
    elif scheduler.user and scheduler.argv:
        program = scheduler.argv[0]
        if may_not_run(scheduler.user, Path(program), is_script=bool(_interpreter(program))):
            yield f"{name}: the user {scheduler.user} may not run {program}; see its permissions"


def _interpreter(program: str) -> str:
    """Return the program in the #! line, or "". A carriage return at its end is not removed."""
    try:
        with Path(program).open("rb") as file:
            line = file.readline(LONGEST_FIRST_LINE).rstrip(b"\n")
    except OSError:  # A program may be executable without being readable.
        return ""
    words = line[2:].replace(b"\t", b" ").split(b" ") if line.startswith(b"#!") else []
    return os.fsdecode(next(filter(None, words), b"").partition(b"\0")[0])


def _lacks_interpreter(program: str) -> str:
    interpreter = _interpreter(program)
    if interpreter.endswith("\r"):
        return "has the line ends of Windows; convert it with dos2unix"
    why = interpreter.startswith("/") and why_not_runnable(interpreter)
    return f"needs the interpreter {interpreter}, which {why}" if why else ""


def why_unwritable(record: Path) -> str:
    """Return why the next vote could not be stored in this file, or "". Nothing is changed."""
    try:
        fd = os.open(record, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(fd, b"")  # Even this fails or blocks on a broken or frozen file system.
        finally:
            os.close(fd)
    except FileNotFoundError:  # The file was deleted, but HAD still has it open and can write it.
        return ""
    except OSError as error:
        return f"HAD_STATE_DIR cannot be written: {error.strerror}"
    return ""
