"""Hashes files that are in no version yet, so that a new pool can compare them."""

import contextlib
import os
import stat
from collections.abc import Sequence

from blake3 import blake3

from hadelect.core.replication.versions import ONLY_NAMES, TOO_LARGE
from hadelect.replication.files import disk
from hadelect.replication.files.file_tree import Tree
from hadelect.replication.files.manifest import BLOCK, digest_of

# The hash is repeated after each change, also during a cut-over, so it must stay quick.
MOST_ENTRIES, MOST_BYTES = 2000, 64 << 20


def digest_of_content(trees: Sequence[Tree]) -> str:
    """Return a hash of the names and bytes of all files that are not empty, or else TOO_LARGE.

    Without such a file, return ONLY_NAMES and a hash of the names of all entries, or "" if there is
    no entry. Raises OSError.
    """
    contents: list[bytes] = []
    names: list[bytes] = []
    size = 0
    for index, tree in enumerate(trees):
        tree.forget()
        try:
            for path, found in tree.walk():
                name, size = b"%d %s\0" % (index, path), size + found.st_size
                if size > MOST_BYTES or len(contents) + len(names) >= MOST_ENTRIES:
                    return TOO_LARGE
                if stat.S_ISREG(found.st_mode) and found.st_size:
                    contents.append(name + _digest_of_file(tree, path))
                elif path:
                    names.append(name)
        except PermissionError:
            contents.append(b"%d is unreadable" % index)
    digest = digest_of(b"".join(sorted(contents or names))).hex()[:32]
    return digest if contents else ONLY_NAMES + digest if names else ""


def _digest_of_file(tree: Tree, path: bytes) -> bytes:
    digest = blake3()
    with (
        contextlib.suppress(FileNotFoundError),
        os.fdopen(tree.open(path, disk.READ), "rb") as file,
    ):
        while block := file.read(BLOCK):
            digest.update(block)
    return digest.digest()
