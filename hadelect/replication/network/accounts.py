"""Checks that users and groups have the same numbers on all members.

The check is needed because a version stores the owners of files by number.
"""

import contextlib
import grp
import pwd
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from hadelect.core.vocabulary import Name
from hadelect.replication.network.wire import Account


def own_accounts(user: str, roots: Sequence[Path]) -> tuple[Account, ...]:
    """Return the users and groups whose numbers should be the same on all members.

    These are the scheduler's `user` with its group, and the owners of the paths in STATE_FILE. An
    owner without a name is left out.
    """
    found: list[Account] = []
    owners: list[tuple[int, int]] = []
    with contextlib.suppress(KeyError):
        entry = pwd.getpwnam(user)
        owners.append((entry.pw_uid, entry.pw_gid))
    for root in roots:
        with contextlib.suppress(OSError):
            status = root.lstat()
            owners.append((status.st_uid, status.st_gid))
    for uid, gid in dict.fromkeys(owners):
        with contextlib.suppress(KeyError):
            found.append(Account(pwd.getpwuid(uid).pw_name, uid, is_group=False))
        with contextlib.suppress(KeyError):
            found.append(Account(grp.getgrgid(gid).gr_name, gid, is_group=True))
    return tuple(dict.fromkeys(found))


def account_faults(peer: Name, theirs: Iterable[Account]) -> Iterator[str]:
    """Yield a warning for each account of the peer that has another uid or gid on this member."""
    for account in theirs:
        here = _number_here(account)
        if here not in {None, account.number}:
            kind, unit, command = (
                ("group", "gid", "groupmod -g")
                if account.is_group
                else ("user", "uid", "usermod -u")
            )
            yield (
                f"{kind} {account.name} has {unit} {here} on this member and {account.number} on"
                f" {peer}; copies keep the number, so the scheduler may be unable to use its state"
                f" after a move; give it one {unit} on all head nodes (`{command}`, then `chown`"
                " its files)"
            )


def _number_here(account: Account) -> int | None:
    try:
        if account.is_group:
            return grp.getgrnam(account.name).gr_gid
        return pwd.getpwnam(account.name).pw_uid
    except KeyError:
        return None
