"""Writes and reads the file that an administrator carries to another machine of the pool.

The file gives that machine its hadelect.conf, its key and its certificates. The content is a JSON
object. In formats 1 and 2, the file is that object itself, with lines that are too long for mail.
Format 3 has the object's SHA-256 and the object in base64, in short lines between two marks. The
reader looks only for the marks, so a mail program may add text, quote the file, or break its lines
anew. Around the marks the file is JSON again, which gives the format number.

The checksum reveals accidents and edits. It does not prove who has written the file.
"""

import base64
import hashlib
import json
import re
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any

from hadelect.admin.setup.certificates import Identity
from hadelect.config.parser import LARGEST_FILE, read_file
from hadelect.core.texts.pool_name import HADELECT, chosen, is_valid
from hadelect.schedulers.recipe import SetupError

FORMAT = 3
NAMELESS_FORMAT = 1  # It has no place for the pool's name.
BEGIN, END = "hadelect-begin", "hadelect-end"
LINE = 64  # The number of base64 characters in a line.
PEMS = ("cert", "key", "ca")
CHECKSUM_BYTES = 32


class Purpose(Enum):
    """Why a machine gets a carried file."""

    FOUNDER = "founder"  # The machine is a head node or a witness of a new pool.
    MEMBER = "member"  # The machine is a member of a pool that runs already.
    NEWCOMER = "newcomer"  # `hadelect member add` has yet to add the machine to the pool.
    CLIENT = "client"  # The machine is no member, and only sends commands to the pool.


@dataclass(frozen=True, slots=True)
class CarriedFile:
    """The content of the file that `hadelect init --from FILE` installs on `host`."""

    host: str
    purpose: Purpose
    conf: str  # The text of hadelect.conf.
    identity: Identity
    pool_name: str = field(default_factory=chosen)

    def packed(self) -> bytes:
        """Return the file in the newest format. Raises SetupError if it is too large."""
        pems = {name: getattr(self.identity, name).decode("latin-1") for name in PEMS}
        body = {"format": FORMAT, "host": self.host, "purpose": self.purpose.value}
        body |= {"conf": self.conf, **pems, "pool_name": self.pool_name}
        content = json.dumps(body).encode()
        text = base64.b64encode(hashlib.sha256(content).digest() + content).decode()
        lines = [text[start : start + LINE] for start in range(0, len(text), LINE)]
        note = "This file holds a private key. Do not edit it."
        return _as_file({"format": FORMAT, "note": note, "content": [BEGIN, *lines, END]})


def _as_file(body: dict[str, Any]) -> bytes:
    packed = json.dumps(body, indent=1).encode() + b"\n"
    if len(packed) > LARGEST_FILE:
        raise SetupError(
            "hadelect.conf is too large for a carry file; move a part of it to config.d"
        )
    return packed


def _checksum_of(body: dict[str, Any]) -> str:
    return hashlib.sha256(json.dumps(body, sort_keys=True).encode()).hexdigest()


class _Damaged(Exception):
    """A carried file cannot be understood. The text gives the cause."""


def read_carried_file(path: Path) -> CarriedFile:
    """Raise SetupError if the file cannot be read, is damaged, or is from a newer release."""
    try:
        text = read_file(path)
    except OSError as error:
        raise SetupError(f"{path} cannot be read ({error.strerror})") from error
    except ValueError as error:
        raise SetupError(f"{path} is {error}; is it the right file?") from None
    try:
        body = _body_of(text)
        if body["format"] > FORMAT:
            raise SetupError(
                f"{path} was written by a newer release; install that release here, too"
            )
        return _carried_file_of(body)
    except _Damaged as cause:
        raise SetupError(
            f"{path} is damaged: {cause}. Copy it again, or write a new one with"
            f" `{HADELECT} certs issue HOST` where the first init ran"
        ) from None


def _body_of(text: str) -> dict[str, Any]:
    """Return the JSON object in the text of a carried file of any format. Raises _Damaged."""
    if not text.strip():
        raise _Damaged("it is empty")
    body = _object_in(text)
    is_plain = body is not None and body["format"] != FORMAT
    if not is_plain and (BEGIN in text or END in text):
        body = _object_in(_between_marks(text))
    if body is None:
        raise _Damaged(
            f"it is cut off, its lines were broken, or neither `{HADELECT} init` nor"
            f" `{HADELECT} certs` has written it"
        )
    return body


def _between_marks(text: str) -> str:
    """Decode the base64 between the marks, and verify and remove its checksum. Raises _Damaged."""
    if text.count(BEGIN) > 1:
        raise _Damaged("it holds more than one carry file")
    _, begin, rest = text.partition(BEGIN)
    block, end, _ = rest.partition(END)
    if not (begin and end):
        raise _Damaged(f"its {'end' if begin else 'beginning'} is cut off")
    try:
        decoded = base64.b64decode(re.sub(r"[^A-Za-z0-9+/=]+", "", block), validate=True)
    except ValueError:
        decoded = b""
    checksum, content = decoded[:CHECKSUM_BYTES], decoded[CHECKSUM_BYTES:]
    if checksum != hashlib.sha256(content).digest():
        raise _Damaged("its checksum is wrong, so it was edited or a part is missing")
    return content.decode("latin-1")


def _object_in(text: str) -> dict[str, Any] | None:
    """Return None unless the text is a JSON object that has a format number."""
    try:
        body = json.loads(text)
    except ValueError, RecursionError:
        return None
    return body if isinstance(body, dict) and isinstance(body.get("format"), int) else None


def _carried_file_of(body: dict[str, Any]) -> CarriedFile:
    """Raise _Damaged if a part of `body` is invalid."""
    checksum = body.pop("sha256", None)
    if not all(isinstance(value, str | int) for value in body.values()):
        raise _Damaged("it has a part that is not text")
    if checksum is not None and checksum != _checksum_of(body):
        raise _Damaged("its checksum is wrong, so it was edited")
    host, purpose, conf = (_text_of(body, name, "utf-8") for name in ("host", "purpose", "conf"))
    name = "" if body["format"] == NAMELESS_FORMAT else _text_of(body, "pool_name", "utf-8")
    pems = (_text_of(body, pem, "latin-1").encode("latin-1", "surrogateescape") for pem in PEMS)
    identity = Identity(*pems)
    if purpose not in {one.value for one in Purpose} or not is_valid(name):
        raise _Damaged("its purpose or the name of its pool is not valid")
    if not identity.is_whole_for(host):
        raise _Damaged("its host, key, certificate and authority do not belong together")
    return CarriedFile(host, Purpose(purpose), conf, identity, name)


def _text_of(body: dict[str, Any], name: str, encoding: str) -> str:
    """Return the text `body[name]`. Raises _Damaged if it is missing or does not fit `encoding`."""
    text = body.get(name)
    if not isinstance(text, str):
        raise _Damaged(f'its part "{name}" is missing')
    try:
        text.encode(encoding, "surrogateescape")
    except UnicodeError:
        raise _Damaged(f'its part "{name}" has a character that is not valid') from None
    return text
