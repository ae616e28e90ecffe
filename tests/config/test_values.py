"""Parsing single values. A refusal says what is allowed."""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config import values
from hadelect.config.errors import InvalidValue
from hadelect.config.model import Address


@pytest.mark.parametrize(
    ("parse", "text", "expected"),
    [
        (values.boolean, "True", True),
        (values.boolean, "t", True),
        (values.boolean, "YES", True),
        (values.boolean, "1", True),
        (values.boolean, "False", False),
        (values.boolean, "no", False),
        (values.boolean, "0", False),
        (values.boolean, "(True)", True),
        (values.boolean, "!(1 != 1) && 2 >= 1", True),
        (values.boolean, "false || 0", False),
        (values.number, "0.5", 0.5),
        (values.number, "3", 3.0),
        (values.number, ".25", 0.25),
        (values.number, "(60 * 5)", 300.0),
        (values.number, "60\u00a0*\u00a05", 300.0),
        (values.number, "1 + 2 / 4 - -1", 2.5),
        (values.size, "640000", 640_000),
        (values.size, "10 MB", 10 * 2**20),
        (values.size, "10Mb", 10 * 2**20),
        (values.size, "64k", 65_536),
        (values.size, "1.5 GiB", 3 * 2**29),
        (values.size, "0", 0),
        (values.size, "10 * 1000", 10_000),
        (values.signal_number, "TERM", 15),
        (values.signal_number, "sigint", 2),
        (values.signal_number, "9", 9),
        (values.http_address, ":9460", ("", 9460)),
        (values.http_address, "127.0.0.1:0", ("127.0.0.1", 0)),
        (values.http_address, "[::1]:80", ("::1", 80)),
        (values.http_address, "off", None),
        (values.entries, "a, b c,,d\t\n", ("a", "b", "c", "d")),
        (values.entries, "", ()),
        (values.arguments, "-f  -p 5", ("-f", "-p", "5")),
        (values.arguments, r"-n \"x\"", ("-n", '"x"')),
        (values.arguments, "\"-a 'b c' d\"", ("-a", "b c", "d")),
        (values.arguments, "\"it''s 'it''s' '' x\"", ("its", "it's", "", "x")),
        (values.arguments, '"say ""hi"""', ("say", '"hi"')),
        (values.arguments, "", ()),
        (values.arguments, "-c 'test ! -e /tmp/x' -v", ("-c", "test ! -e /tmp/x", "-v")),
        (values.arguments, '-n "x y"', ("-n", "x y")),
        (
            values.arguments,
            r"-e 's/\./x/' -p \d+ don\'t",
            ("-e", r"s/\./x/", "-p", r"\d+", "don't"),
        ),
        (values.arguments, '"/opt/a b/x" -n "c"', ("/opt/a b/x", "-n", "c")),
        (values.environment, "A=1;B=2 3; C=", (("A", "1"), ("B", "2 3"), ("C", ""))),
        (values.environment, "\"A=1 B='2 3'\"", (("A", "1"), ("B", "2 3"))),
        (values.port_of, "-p 51450", 51450),
        (values.port_of, "-f -p 51450", 51450),
        (values.port_of, "", None),
    ],
)
def test_a_valid_text_gives_its_value(
    parse: Callable[[str], object], text: str, expected: object
) -> None:
    assert parse(text) == expected


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("cm1:51450", "cm1", 51450),
        ("cm1.wisc.edu:51450", "cm1.wisc.edu", 51450),
        ("<cm1:51450>", "cm1", 51450),
        ("<10.0.0.1:51450>", "10.0.0.1", 51450),
        ("[fd00::1]:51450", "fd00::1", 51450),
        ("<[fd00::1]:51450>", "fd00::1", 51450),
        ("[fe80::1%eth0]:1", "fe80::1%eth0", 1),
        ("1and1.de:65535", "1and1.de", 65535),
    ],
)
def test_an_entry_gives_host_port_and_a_name_without_angle_brackets(
    text: str, host: str, port: int
) -> None:
    assert values.address(text) == Address(text.strip("<>"), host, port)


@pytest.mark.parametrize(
    ("parse", "text", "said"),
    [
        (values.boolean, "maybe", "true or false"),
        (values.number, "3 s", "a number"),
        (values.number, "3 # seconds", "line of its own"),
        (values.number, "0,5", "write a decimal point"),
        (values.number, "0.5 s", "without a unit"),
        (values.number, "“5”", "remove the quotes"),
        (values.number, "2 ** 99999", "a number"),
        (values.number, "1 / 0", "a number"),
        (values.number, "1e999", "a number"),
        (values.number, "True", "a number"),
        (values.number, "(" * 150, "a number"),
        (values.number, "9" * 500, "a number"),
        (values.size, "1.2.3 MB", "bytes"),
        (values.path, "log", "absolute"),
        (values.signal_number, "FOO", "signal"),
        (values.signal_number, "0", "signal"),
        (values.http_address, "9460", "off"),
        (values.http_address, ":99999", "off"),
        (values.http_address, ":²", "off"),
        (values.address, "cm1", "cm1:51450"),
        (values.address, "cm1:0", "1 to 65535"),
        (values.address, "cm1:65536", "1 to 65535"),
        (values.address, "cm1:99999999999", "1 to 65535"),
        (values.address, "cm1:x", "1 to 65535"),
        (values.address, ":51450", "1 to 65535"),
        (values.address, "fd00::1:51450", "in []"),
        (values.address, "[zz]:1", "correct the entry"),
        (values.address, "[1:2]:1", "not an IP address"),
        (values.address, "300.0.0.1:51450", "not an IP address"),
        (values.address, "10.0.1:51450", "not an IP address"),
        (values.address, "<10.0.0.1:9618?sock=had>", "HAD_ARGS = -p PORT"),
        (values.arguments, "-n don't", "for an apostrophe"),
        (values.arguments, '"-n', "a quote is not closed"),
        (values.arguments, '"\'-n"', "closing single quote"),
        (values.arguments, '"a " b"', "a quote is not closed"),
        (values.environment, "A", "not NAME=value"),
        (values.port_of, "-sock had", "port of its own"),
        (values.port_of, "-p", "1 to 65535"),
        (values.port_of, "-p x", "1 to 65535"),
        (values.port_of, "-local-name x", "not understood"),
    ],
)
def test_an_invalid_text_is_refused_with_a_remedy(
    parse: Callable[[str], object], text: str, said: str
) -> None:
    with pytest.raises(InvalidValue) as refusal:
        parse(text)
    assert said in f"{refusal.value.allowed}; {refusal.value.remedy}"


@given(st.text(max_size=40) | st.from_regex(r"[\[\]<>:.0-9a-f#? *+/()-]{0,12}", fullmatch=True))
def test_any_text_gives_a_value_or_is_refused(text: str) -> None:
    for parse in (
        values.boolean,
        values.number,
        values.size,
        values.path,
        values.signal_number,
        values.entries,
        values.address,
        values.http_address,
        values.arguments,
        values.environment,
        values.port_of,
    ):
        try:
            parse(text)
        except InvalidValue:
            continue
