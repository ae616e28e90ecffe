"""Runs Python with the given arguments, under a seccomp filter that answers clone3 with ENOSYS.

Docker's default filter does the same, and Linux 4.18 gives the same answer.
"""

import ctypes
import errno
import os
import struct
import sys

CLONE3 = 435
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
FILTER = (
    (LOAD, 0, 0, 0),  # The number of the call.
    (JUMP_IF_EQUAL, 0, 1, CLONE3),
    (RETURN, 0, 0, FAIL | errno.ENOSYS),
    (RETURN, 0, 0, ALLOW),
)

if __name__ == "__main__":
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in FILTER))
    program = struct.pack("HP", len(FILTER), ctypes.addressof(code))
    prctl = ctypes.CDLL(None).prctl
    assert prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0))) == 0
    assert prctl(PR_SET_SECCOMP, ctypes.c_ulong(SECCOMP_MODE_FILTER), program) == 0
    os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
