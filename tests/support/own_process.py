"""Runs code in a process without threads, where it may fork, or change its user or its mounts.

pytest's own process has threads, so a fork of it could inherit a lock that nobody releases. These
processes come from the fork server of multiprocessing, which has none.
"""

import functools
import importlib
import multiprocessing
import os
import warnings
from collections.abc import Callable

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(["pytest", "tests.replication.stores", "tests.support.needs"])


def exit_code_of(function: Callable[..., object], *arguments: object) -> int:
    """Call a module's function in a new process. An exception is printed, and gives the code 1."""
    process = _CONTEXT.Process(target=function, args=arguments)
    process.start()
    process.join()
    code = process.exitcode
    process.close()
    return code


def in_own_process(test: Callable[..., None]) -> Callable[..., None]:
    """Run the body of this test in a new process. It gets pickled copies of its arguments."""

    @functools.wraps(test)
    def run(**arguments: object) -> None:
        assert exit_code_of(_call, test.__module__, test.__name__, arguments) == 0, "see stderr"

    return run


def _call(module: str, name: str, arguments: dict[str, object]) -> None:
    test = getattr(importlib.import_module(module), name).__wrapped__
    warnings.simplefilter("error")
    test(**arguments)
    os._exit(0)  # The test need not close its files, or end its threads.
