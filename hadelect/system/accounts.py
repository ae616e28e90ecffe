"""Looks up the groups of a user, while the other threads of this process go on."""

import ctypes
import os
import pwd
from typing import Any

_libc = ctypes.CDLL(None)


def groups_of(account: pwd.struct_passwd) -> list[int]:
    """Return the ids of all groups of this user.

    os.getgrouplist keeps the interpreter lock while it waits for a disk or a directory server.
    """
    name, gid, count = os.fsencode(account.pw_name), ctypes.c_uint(account.pw_gid), ctypes.c_int(64)
    while True:
        groups = (ctypes.c_uint * count.value)()
        if _libc.getgrouplist(name, gid, groups, ctypes.byref(count)) >= 0:
            return groups[: count.value]
        if count.value <= len(groups):  # Otherwise the call has said how much room it needs.
            raise OSError(f"the groups of {account.pw_name} cannot be looked up")


def rights_of(account: pwd.struct_passwd) -> dict[str, Any]:
    """Return the options of `subprocess` that run a command as this user."""
    return {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": groups_of(account)}
