"""Keeps the settings of the user's shell away from the tests, and from the programs they start."""

import contextlib
import getpass
import os
import re
import signal
import tempfile

import pytest

UNWANTED = re.compile(
    # These variables would point the tests at the site's real pool.
    "HADELECT_(CONFIG|POOL_NAME)|_HADELECT_.*|CONDOR_CONFIG|PBS_HOME|SLURM_.*"
    "|COLUMNS|LINES|FORCE_COLOR"
    "|PYTHONDONTWRITEBYTECODE"  # Every process would compile all that it imports.
)
# Tests make Unix sockets, whose paths have at most 107 bytes. pytest puts TMPDIR and the user's
# name into these paths, and the two together may have this many bytes.
LONGEST_PREFIX = 14


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    downloads = "HADELECT_ROOT" in os.environ  # Only tests/real needs a proxy.
    for name in list(os.environ):
        if UNWANTED.fullmatch(name) or (name.lower().endswith("_proxy") and not downloads):
            del os.environ[name]
    os.umask(0o022)
    # A shell ignores SIGINT for a job in the background. Some tests press Ctrl-C for a child.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    _shorten_temporary_paths(config)


def _shorten_temporary_paths(config: pytest.Config) -> None:
    if len(tempfile.gettempdirb()) > LONGEST_PREFIX:
        os.environ["TMPDIR"] = tempfile.tempdir = "/tmp"
    user = "unknown"
    with contextlib.suppress(KeyError, OSError):
        user = getpass.getuser()
    is_long = len(tempfile.gettempdirb() + os.fsencode(user)) > LONGEST_PREFIX
    if is_long and not config.option.basetemp:
        short = tempfile.TemporaryDirectory(prefix="pytest-", ignore_cleanup_errors=True)
        config.add_cleanup(short.cleanup)
        config.option.basetemp = short.name
