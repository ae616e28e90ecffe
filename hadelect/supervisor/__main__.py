"""`hadelect had ARGS` execs `python -m hadelect.supervisor -- ARGS` (see supervisor.py)."""

import gc
import sys

# First import hashlib without OpenSSL: this saves 7 MB in the supervisor and the init. The
# interpreter has a SHA-256 of its own. Afterwards `import ssl` works as ever.
_hidden = [name for name in ("ssl", "_ssl", "_hashlib") if name not in sys.modules]
sys.modules.update(dict.fromkeys(_hidden))  # type: ignore[arg-type] # None: the import fails.
try:
    import hashlib  # noqa: F401 - it stays in sys.modules.
finally:
    for _name in _hidden:
        del sys.modules[_name]

from hadelect.supervisor.linux import name_process  # noqa: E402 - after hashlib
from hadelect.supervisor.supervisor import main  # noqa: E402 - after hashlib

if __name__ == "__main__":
    name_process("hadelect-superv")
    gc.freeze()  # The init is a fork: memory that the collector never touches stays shared.
    sys.exit(main(sys.argv[2:] if sys.argv[1:2] == ["--"] else sys.argv[1:]))
