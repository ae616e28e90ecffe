"""The standard hashlib, which behaves like RHEL's. IMITATE_FIPS=1 switches FIPS mode on.

1. It cannot be imported without OpenSSL's module.
2. In FIPS mode, each function is OpenSSL's. So BLAKE2 takes no digest size and no key.
3. In FIPS mode, MD5 and BLAKE2 are refused unless the caller says `usedforsecurity=False`.
"""

import _hashlib  # noqa: F401 - See 1.
import functools
import os
import runpy
import sys
from pathlib import Path

_standard = runpy.run_path(str(Path(os.__file__).with_name("hashlib.py")))
globals().update({name: _standard[name] for name in _standard["__all__"]})
_NOT_APPROVED = ("md5", "blake2b", "blake2s")


def _new_in_fips_mode(name, data=b"", *, usedforsecurity=True):
    if usedforsecurity and name.lower() in _NOT_APPROVED:
        raise ValueError(f"{name} is not allowed in FIPS mode")
    return _standard["new"](name, data)


if os.environ.get("IMITATE_FIPS") == "1":
    sys.modules["_blake2"] = None
    new = _new_in_fips_mode
    globals().update({name: functools.partial(new, name) for name in _NOT_APPROVED})
