"""A carried file survives what mail does to it, and any other change is noticed."""

import hashlib
import json
import os
import textwrap
from dataclasses import replace
from email import message_from_bytes, policy
from email.message import EmailMessage
from pathlib import Path

import pytest

from hadelect.admin.setup.carried_file import BEGIN, END, CarriedFile, Purpose, read_carried_file
from hadelect.admin.setup.certificates import Authority
from hadelect.schedulers.recipe import SetupError

CONF = f"# Grüße, \udcff, {END}\n" + "HAD_LIST = cm1:51450, cm2:51450 \\\r\n" * 40
CARRIED = CarriedFile("cm2", Purpose.MEMBER, CONF, Authority.new("pool").issue(["cm2"]), "")
TEXT = CARRIED.packed().decode()


def in_format_1(conf: str, *, has_checksum: bool = True) -> dict:
    body = {"format": 1, "host": "cm2", "purpose": "member", "conf": conf}
    body |= {name: getattr(CARRIED.identity, name).decode() for name in ("cert", "key", "ca")}
    checksum = hashlib.sha256(json.dumps(body, sort_keys=True).encode()).hexdigest()
    return body | {"sha256": checksum} if has_checksum else body


OLD = in_format_1("A = 1\n")
RELEASED = in_format_1("A = 1\n", has_checksum=False)  # As 0.3.0 wrote it.


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "cm2.json"


def refusal(file: Path, text: str) -> str:
    file.write_text(text)
    with pytest.raises(SetupError) as refused:
        read_carried_file(file)
    assert str(refused.value).startswith(str(file))
    return str(refused.value)


def by_mail(text: str) -> str:
    mail = EmailMessage(policy.SMTP)
    mail["Subject"] = "for cm2"
    mail.set_content(text, cte="quoted-printable")
    return message_from_bytes(mail.as_bytes(), policy=policy.SMTP).get_content()


def test_a_carried_file_has_only_short_ascii_lines():
    assert TEXT.isascii()
    assert max(map(len, TEXT.splitlines())) <= 72


@pytest.mark.parametrize(
    "change",
    [
        by_mail,
        lambda text: text.replace("\n", "\r\n"),
        lambda text: text.replace("\n", " \t \n"),
        lambda text: text.replace("\n", "\n\n"),
        lambda text: text.replace("\n", " "),
        lambda text: text.replace(" ", "\N{NO-BREAK SPACE}").replace('"', "\u201d"),
        lambda text: textwrap.indent(text, "> "),
        lambda text: textwrap.fill(text, 40, break_on_hyphens=False),
        lambda text: f"From: root\n\nHello {{Ann}},\n{text}\n-- \nGrüße",
    ],
)
def test_a_carried_file_survives_the_changes_that_mail_programs_make(file: Path, change):
    file.write_bytes(change(TEXT).encode())
    assert read_carried_file(file) == CARRIED


def test_a_cut_at_any_line_is_noticed(file: Path):
    lines = TEXT.splitlines(keepends=True)
    first, last = (next(n for n, line in enumerate(lines) if mark in line) for mark in (BEGIN, END))
    for cut in range(first + 1, last):
        assert "end is cut off" in refusal(file, "".join(lines[:cut]))
        assert "beginning is cut off" in refusal(file, "".join(lines[cut:]))
        assert "checksum" in refusal(file, "".join(lines[:cut] + lines[cut + 1 :]))


def test_an_edit_of_any_line_is_noticed(file: Path):
    for line in json.loads(TEXT)["content"][1:-1]:
        edited = ("B" if line[0] == "A" else "A") + line[1:]
        assert "checksum" in refusal(file, TEXT.replace(line, edited, 1))


def test_two_carried_files_in_one_mail_are_refused(file: Path):
    assert "more than one" in refusal(file, TEXT + TEXT)


def test_a_huge_file_is_refused_without_being_read(file: Path):
    file.touch()
    os.truncate(file, 2**36)
    with pytest.raises(SetupError, match=r"cm2\.json is longer than"):
        read_carried_file(file)


@pytest.mark.ci
def test_a_file_that_would_be_too_large_to_read_is_not_written():
    with pytest.raises(SetupError, match="too large"):
        replace(CARRIED, conf="#" * 13 * 2**20).packed()


@pytest.mark.parametrize("name", ["missing", "."])
def test_a_missing_file_or_a_directory_is_refused(tmp_path: Path, name: str):
    with pytest.raises(SetupError, match="cannot be read"):
        read_carried_file(tmp_path / name)


@pytest.mark.parametrize("body", [OLD, RELEASED])
def test_the_old_format_is_read(file: Path, body: dict):
    file.write_text(json.dumps(body, indent=1).replace("\n", " \r\n"))
    assert read_carried_file(file) == replace(CARRIED, conf="A = 1\n")


@pytest.mark.parametrize("conf", [CONF, f"# {BEGIN}"])
def test_a_mark_in_the_configuration_does_not_disturb_the_old_format(file: Path, conf: str):
    file.write_text(json.dumps(in_format_1(conf)))
    assert read_carried_file(file).conf == conf


OTHER = Authority.new("other").issue(["cm2"])


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (OLD | {"conf": "A = 2\n"}, "checksum"),
        (RELEASED | {"host": "cm3"}, "do not belong together"),
        (RELEASED | {"key": OTHER.key.decode()}, "do not belong together"),
        (RELEASED | {"ca": OTHER.ca.decode()}, "do not belong together"),
        (RELEASED | {"cert": ""}, "do not belong together"),
        (RELEASED | {"cert": "€"}, '"cert" has a character'),
        (RELEASED | {"conf": "\ud800"}, '"conf" has a character'),
        (RELEASED | {"conf": None}, "not text"),
        (RELEASED | {"conf": 1}, '"conf" is missing'),
        (RELEASED | {"purpose": "king"}, "purpose"),
        (RELEASED | {"format": 2}, '"pool_name" is missing'),
        (RELEASED | {"format": 2, "pool_name": "../x"}, "name of its pool"),
        (RELEASED | {"format": "1"}, "damaged"),
        ({"format": 4}, "newer release"),
        ([], "damaged"),
    ],
)
def test_damage_is_named(file: Path, body: object, cause: str):
    assert cause in refusal(file, json.dumps(body))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (" \n", "empty"),
        ("[" * 500_000, "damaged"),
        ('{"format": ' + "1" * 100_000 + "}", "damaged"),
        (BEGIN + END, "checksum"),
        (f"{BEGIN}={END}", "checksum"),
        (textwrap.fill(json.dumps(RELEASED), 200), "lines were broken"),
    ],
    ids=range(6),
)
def test_other_text_is_refused_with_the_cause(file: Path, text: str, cause: str):
    assert cause in refusal(file, text)
