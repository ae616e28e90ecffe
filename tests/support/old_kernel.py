"""`python old_kernel.py COMMAND…` runs the command with only the system calls of RHEL 8.

A seccomp filter answers ENOSYS for all other calls, also in every descendant. The filter cannot
imitate the old kernel's flags, its files in /proc and /sys, or its bugs.
"""

import ctypes
import errno
import os
import signal
import struct
import sys

WRAPPER = (sys.executable, "-IS", __file__)
# The calls from 424 on have the same numbers on x86-64 and ARM.
PIDFD_OPEN, CLONE3, PIDFD_GETFD = 434, 435, 438
LAST_OF_4_18 = 334  # rseq on x86-64. ARM has no call between its rseq and 424.
# From asm/unistd_64.h of 4.18.0-513.24.1.el8_9: pidfd_send_signal, io_uring, the new calls for
# mounts, close_range, openat2 and faccessat2.
BACKPORTED = (*range(424, 434), 436, 437, 439)

PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD, JUMP_IF_EQUAL, JUMP_IF_GREATER, RETURN = 0x20, 0x15, 0x25, 0x06
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
# A step is its code, the steps to skip if true and if false, and a value.
FILTER = (
    (LOAD, 0, 0, 0),  # The number of the call.
    (JUMP_IF_GREATER, 0, len(BACKPORTED) + 1, LAST_OF_4_18),
    *((JUMP_IF_EQUAL, len(BACKPORTED) - place, 0, call) for place, call in enumerate(BACKPORTED)),
    (RETURN, 0, 0, FAIL | errno.ENOSYS),
    (RETURN, 0, 0, ALLOW),
)


def has_call(number):
    ctypes.CDLL(None, use_errno=True).syscall(number, -1, -1, -1)
    return ctypes.get_errno() != errno.ENOSYS


def install_filter():
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in FILTER))
    program = struct.pack("HP", len(FILTER), ctypes.addressof(code))
    prctl, mode = ctypes.CDLL(None).prctl, ctypes.c_ulong(SECCOMP_MODE_FILTER)
    # Without CAP_SYS_ADMIN, a process must first give up the rights of setuid programs.
    if prctl(PR_SET_SECCOMP, mode, program) != 0:
        prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        prctl(PR_SET_SECCOMP, mode, program)
    assert not has_call(PIDFD_OPEN), "the kernel has refused the filter"


if __name__ == "__main__":
    install_filter()
    for ignored_by_python in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(ignored_by_python, signal.SIG_DFL)
    os.execvp(sys.argv[1], sys.argv[1:])
