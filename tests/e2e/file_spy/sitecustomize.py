"""Logs to the file FILE_SPY each call of HAD's daemon that could wait for a disk or a name lookup.

The event loop may use no file and no resolver. No thread may import a module, because Python keeps
its interpreter lock while it loads a library.
"""

import gc
import grp
import os
import pwd
import sys
import threading
import time
import traceback

IN_MEMORY = ("/proc/", "/sys/", "/dev/")
OF_THE_LOOP = {
    *("open", "os.listdir", "os.scandir", "os.remove", "os.rename", "os.mkdir", "os.chmod"),
    *("socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr", "subprocess.Popen"),
    *("stat", "lstat", "access", "readlink", "statvfs", "getpwnam", "getpwuid", "getgrnam"),
}
OF_ANY_THREAD = {"import", "os.posix_spawn", "getgrouplist", "getpwall", "mktime", "tzset"}


def spy(event, arguments):
    is_loop = event in OF_THE_LOOP and threading.get_ident() == LOOP
    # The daemon switches the garbage collector on at the end of its start.
    if not (is_loop or event in OF_ANY_THREAD) or not (gc.isenabled() and gc.get_freeze_count()):
        return
    name = str(arguments[0]) if arguments else ""
    stack = [(frame.f_code, line) for frame, line in traceback.walk_stack(sys._getframe(1))]
    # A process's command line and environment may be in swap.
    is_harmless = f"{name}/".startswith(IN_MEMORY) and not name.endswith(("cmdline", "environ"))
    if not is_harmless and (not is_loop or any(code.co_name == "run_forever" for code, _ in stack)):
        ours = [
            f"{code.co_qualname}:{line}" for code, line in stack if "/hadelect/" in code.co_filename
        ]
        os.write(REPORT, f"{event} {name} in {' < '.join(ours[:4])}\n".encode())


def audit(module, *names):
    for name in names:

        def audited(*arguments, _name=name, _call=getattr(module, name), **options):  # noqa: B008
            spy(_name, arguments)
            return _call(*arguments, **options)

        setattr(module, name, audited)


if "hadelect.daemon" in sys.orig_argv:
    LOOP = threading.get_ident()
    REPORT = os.open(os.environ["FILE_SPY"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    audit(os, "stat", "lstat", "access", "readlink", "statvfs", "getgrouplist")
    audit(pwd, "getpwnam", "getpwuid", "getpwall")
    audit(grp, "getgrnam")
    audit(time, "mktime", "tzset")
    sys.addaudithook(spy)
