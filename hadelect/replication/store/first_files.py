"""Hashes files that are in no version yet, so that a new pool can compare them."""

import contextlib
import os
import stat
from collections.abc import Sequence

from blake3 import blake3

from hadelect.core.replication.versions import ONLY_NAMES
from hadelect.replication.files import disk
from hadelect.replication.files.file_tree import Tree
from hadelect.replication.files.manifest import BLOCK, digest_of


def digest_of_content(trees: Sequence[Tree]) -> str:
    """Return a hash of the names and bytes of all files that are not empty.

    Without such a file, return ONLY_NAMES and a hash of the names of all entries, or "" if there is
    no entry. Raises OSError.
    """
    contents, names = [], []
    for index, tree in enumerate(trees):
        tree.forget()
        try:
            for path, found in tree.walk():
                name = b"%d %s\0" % (index, path)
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
