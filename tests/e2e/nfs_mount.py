"""An NFS client that uses libnfs and FUSE, because the test machine's kernel may lack NFS.

    python nfs_mount.py SERVER EXPORT MOUNTPOINT

The client runs in its host's network namespace, so a cut of that host's link affects it. Like a
hard mount, the client waits for its server for ever.
"""

import ctypes
import errno
import os
import stat
import sys
from collections.abc import Callable
from ctypes import POINTER, byref, c_char_p, c_int, c_uint64, c_void_p
from typing import Any

from fuse import FUSE, FuseOSError, Operations

STALE = (errno.EIO, errno.EINVAL, errno.EPERM, errno.ESTALE, errno.ETIMEDOUT, errno.ERANGE)
FIELDS = (
    *("dev", "ino", "mode", "nlink", "uid", "gid", "rdev", "size", "blksize", "blocks"),
    *("atime", "mtime", "ctime", "atime_nsec", "mtime_nsec", "ctime_nsec", "used"),
)


class Stat(ctypes.Structure):
    _fields_ = [(name, c_uint64) for name in FIELDS]


class Entry(ctypes.Structure):
    """The first fields of libnfs's struct nfsdirent."""


Entry._fields_ = [("next", POINTER(Entry)), ("name", c_char_p)]

nfs = ctypes.CDLL("libnfs.so.13")
nfs.nfs_init_context.restype = c_void_p
nfs.nfs_parse_url_dir.restype = c_void_p
nfs.nfs_readdir.restype = POINTER(Entry)


class Export(Operations):
    """Answers FUSE's requests, one at a time."""

    def __init__(self, server: str, export: str) -> None:
        self._place = server.encode(), export.encode()
        self._connect()

    def _connect(self) -> None:
        server, export = self._place
        while True:
            self._context = c_void_p(nfs.nfs_init_context())
            nfs.nfs_parse_url_dir(self._context, b"nfs://%s%s?version=4" % (server, export))
            if nfs.nfs_mount(self._context, server, export) == 0:
                return
            nfs.nfs_destroy_context(self._context)

    def _call(self, function: Any, path: str, *more: Any) -> int:
        """Call libnfs, or raise FuseOSError. Reconnect once, in case the server has restarted."""
        code = function(self._context, path.encode(), *more)
        if -code in STALE:
            self._connect()
            code = function(self._context, path.encode(), *more)
        if code < 0:
            raise FuseOSError(-code)
        return code

    def _with_file(self, path: str, flags: int, work: Callable[[c_void_p], int]) -> int:
        handle = c_void_p()
        self._call(nfs.nfs_open, path, flags, byref(handle))
        done = work(handle)
        nfs.nfs_close(self._context, handle)
        if done < 0:
            raise FuseOSError(-done)
        return done

    def getattr(self, path: str, fh: int | None = None) -> dict[str, int]:
        found = Stat()
        self._call(nfs.nfs_lstat64, path, byref(found))
        return {
            f"st_{name}": getattr(found, name)
            for name in ("mode", "nlink", "uid", "gid", "size", "atime", "mtime", "ctime")
        }

    def readdir(self, path: str, fh: int) -> list[str]:
        directory, names = c_void_p(), []
        self._call(nfs.nfs_opendir, path, byref(directory))
        while entry := nfs.nfs_readdir(self._context, directory):
            names.append(os.fsdecode(entry.contents.name))
        nfs.nfs_closedir(self._context, directory)
        return names

    def mkdir(self, path: str, mode: int) -> int:
        return self._call(nfs.nfs_mkdir2, path, c_int(mode))

    def rmdir(self, path: str) -> int:
        return self._call(nfs.nfs_rmdir, path)

    def unlink(self, path: str) -> int:
        return self._call(nfs.nfs_unlink, path)

    def rename(self, old: str, new: str) -> int:
        return self._call(nfs.nfs_rename, old, new.encode())

    def chmod(self, path: str, mode: int) -> int:
        return self._call(nfs.nfs_chmod, path, c_int(stat.S_IMODE(mode)))

    def utimens(self, path: str, times: tuple[float, float] | None = None) -> int:
        return 0

    def create(self, path: str, mode: int, fi: Any = None) -> int:
        handle = c_void_p()
        self._call(nfs.nfs_creat, path, c_int(mode), byref(handle))
        nfs.nfs_close(self._context, handle)
        return 0

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        return self._call(nfs.nfs_truncate, path, c_uint64(length))

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        buffer = ctypes.create_string_buffer(size)

        def read(handle: c_void_p) -> int:
            place = c_uint64(offset), c_uint64(size)
            return int(nfs.nfs_pread(self._context, handle, *place, buffer))

        length = self._with_file(path, os.O_RDONLY, read)
        return buffer.raw[:length]

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        def write(handle: c_void_p) -> int:
            place = c_uint64(offset), c_uint64(len(data))
            done = int(nfs.nfs_pwrite(self._context, handle, *place, data))
            return int(nfs.nfs_fsync(self._context, handle)) or done

        return self._with_file(path, os.O_WRONLY, write)


if __name__ == "__main__":
    host, exported, mountpoint = sys.argv[1:]
    # The kernel remembers names and attributes, as it does for NFS.
    FUSE(
        Export(host, exported),
        mountpoint,
        nothreads=True,
        foreground=True,
        allow_other=True,
        attr_timeout=3,
        entry_timeout=3,
    )
