"""Hashes files that are in no version yet, so that a new pool can compare them."""

import contextlib
import os
import stat
from collections.abc import Sequence

from blake3 import blake3

from hadelect.replication.files import disk
from hadelect.replication.files.file_tree import Tree
from hadelect.replication.files.manifest import BLOCK, digest_of


def digest_of_content(trees: Sequence[Tree]) -> str:
    """Return a hash of the names and bytes of all files that are not empty, or "" if there is none.

    Raises OSError.
    """
    digests = []
    for index, tree in enumerate(trees):
        tree.forget()
        try:
            digests += [
                b"%d %s\0%s" % (index, path, _digest_of_file(tree, path))
                for path, found in tree.walk()
                if stat.S_ISREG(found.st_mode) and found.st_size
            ]
        except PermissionError:
            digests.append(b"%d is unreadable" % index)
    return digest_of(b"".join(sorted(digests))).hex()[:32] if digests else ""


def _digest_of_file(tree: Tree, path: bytes) -> bytes:
    digest = blake3()
    with (
        contextlib.suppress(FileNotFoundError),
        os.fdopen(tree.open(path, disk.READ), "rb") as file,
    ):
        while block := file.read(BLOCK):
            digest.update(block)
    return digest.digest()
