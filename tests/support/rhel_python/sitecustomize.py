"""With this directory on PYTHONPATH, a Python has the hash functions of RHEL's Python.

RHEL builds only BLAKE2 into Python. All other hash functions come from OpenSSL. hashlib.py beside
this file adds FIPS mode. It is not imported here, because a program may act before that import.
"""

import sys

sys.modules.update(dict.fromkeys(("_md5", "_sha1", "_sha2", "_sha256", "_sha512", "_sha3")))
