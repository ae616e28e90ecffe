"""Checks and opens everything that HAD needs before it runs.

All checks run, and all problems are reported together. The checks are those of `hadelect check
config` (config_checks.py). This file adds the problems that only opening can find, such as a port
that is in use.

Nothing here waits for a peer. If the start is refused, everything that was opened is closed again.
"""

import contextlib
import errno
import socket
from collections.abc import Callable

from hadelect.config.errors import ConfigError
from hadelect.config.model import Config
from hadelect.core.frozen import frozen_struct, replace
from hadelect.core.vocabulary import Rules
from hadelect.log import Log
from hadelect.net import ports
from hadelect.net.ports import ListenAddress, PortError
from hadelect.net.tls import Credentials
from hadelect.reports.history import history_file
from hadelect.reports.history.history_file import History
from hadelect.startup.config_checks import (
    HAD_START_CHECKS,
    Subject,
    findings,
    unusable_history,
    unusable_log,
)
from hadelect.state_dir import activation
from hadelect.state_dir.activation import Activation
from hadelect.state_dir.drill_results import DrillResults
from hadelect.state_dir.membership import Membership, member_key, proposed, rules_of
from hadelect.state_dir.record_file import RecordFile, StateDirError

PASSING = {
    *(errno.ENOSPC, errno.EDQUOT, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.EAGAIN),
    errno.EADDRINUSE,
}
UNTIMELY = (9, 10)  # X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED


class LogError(Exception):
    """The log or the history cannot be opened."""


class Attempts:
    """Collects the errors of a daemon's start, so that an operator learns of them all at once."""

    def __init__(self, *kinds: type[Exception]) -> None:
        self._kinds = kinds
        self.failed: list[Exception] = []

    def __call__[Made](self, make: Callable[[], Made]) -> Made | None:
        """Call `make`. If it fails in an expected way, record the error and return None."""
        try:
            return make()
        except self._kinds as error:
            self.failed.append(error)
            return None

    def refusal(self) -> ConfigError:
        """Return one ConfigError that lists all collected errors, each of them once."""
        # A check and an attempt may find the same problem.
        problems = dict.fromkeys(map(str, self.failed))
        return ConfigError(problems, passing=all(map(is_passing, self.failed)))


def is_passing(error: Exception) -> bool:
    """Return whether an error at the start is temporary, so that a later start may succeed."""
    cause = error.__cause__
    # A certificate seems not yet valid, or expired, if this machine's clock has not been set yet.
    is_untimely = getattr(cause, "verify_code", 0) in UNTIMELY
    return is_untimely or (isinstance(cause, OSError) and cause.errno in PASSING)


@frozen_struct
class Prepared:
    """The checked configuration of a member, and its opened files and sockets."""

    config: Config
    rules: Rules
    membership: Membership
    store: RecordFile
    tls: Credentials | None
    place: ListenAddress
    udp: socket.socket
    log: Log
    history: History
    drill_results: DrillResults
    activation: Activation


def prepare(config: Config) -> Prepared:
    """Check and open everything that a member needs. Raises ConfigError, with all problems."""
    tried = Attempts(StateDirError, PortError, LogError)
    with contextlib.ExitStack() as opened:
        store = tried(lambda: _store(config, opened))
        subject = Subject(config, store)
        tried.failed += [found.error for found in findings(subject, HAD_START_CHECKS)]
        members, pair = subject.membership, subject.key_pairs.get(config.me.host)
        place = ports.place_of(config.me)
        udp = tried(lambda: ports.udp_socket(place))
        if udp is not None:
            opened.callback(udp.close)
        tried(lambda: ports.check_tcp(place))
        log = tried(lambda: log_of(config))
        past = tried(lambda: _history(config)) if store is not None else None
        if store is None or members is None or udp is None or log is None or past is None:
            raise _log_refusal(tried.refusal(), config, log)
        if tried.failed:
            raise _log_refusal(tried.refusal(), config, log)
        opened.pop_all()
    voters, tls = members.voters, Credentials(pair) if pair else None
    rules = rules_of(config, voters.members, voters.witnesses)
    found_here = (*store.warnings, *(tls.warnings if tls else ()))
    config = replace(config, warnings=(*config.warnings, *found_here))
    drill_results, stage = DrillResults(config.state_dir), activation.read(config.state_dir)
    return Prepared(config, rules, members, store, tls, place, udp, log, past, drill_results, stage)


def _log_refusal(refusal: ConfigError, config: Config, log: Log | None) -> ConfigError:
    """Write the reasons for a refused start to HAD_LOG, if that is a file, and return `refusal`.

    The caller writes the reasons to stderr.
    """
    if log is not None and config.log.path is not None:
        text = f"does not start: {'; '.join(refusal.problems)}"
        log.leave_terminal()
        log.warning(text)
        log.close()
    return refusal


def _store(config: Config, opened: contextlib.ExitStack) -> RecordFile:
    store = RecordFile(config.state_dir, proposed(config), member_key(config))
    opened.callback(store.close, 1.0)
    return store


def _history(config: Config) -> History:
    path = config.state_dir / history_file.FILE
    try:
        return History(path, config.max_history)
    except OSError as error:
        raise LogError(unusable_history(path, error)) from error


def log_of(config: Config) -> Log:
    """Raise LogError if the log cannot be opened."""
    try:
        return Log(config.log, config.me.name)
    except OSError as error:
        raise LogError(unusable_log(config.log, error)) from error
