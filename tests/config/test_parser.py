"""HTCondor's configuration language, construct by construct, and that nothing crashes it."""

import contextlib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hadelect.config.errors import InvalidValue
from hadelect.config.parser import Language, Macros

FILE = Path("/etc/hadelect/hadelect.conf")


def read(text: str, files: dict[str, str] | None = None, **environ: str) -> Language:
    """Parse `text` as the content of FILE, with `files` in the same directory."""
    beside = {FILE.parent / name: content for name, content in (files or {}).items()}

    def read_text(path: Path) -> str:
        if path not in beside:
            raise FileNotFoundError(path)
        return beside[path]

    language = Language(Macros(environ, {"sbin": "/usr/sbin"}), read_text)
    language.read_lines(text, FILE)
    return language


def value(text: str, name: str = "X", **environ: str) -> str:
    language = read(text, None, **environ)
    assert not language.errors
    return language.macros.expand(f"$({name})")


def errors(text: str, files: dict[str, str] | None = None) -> list[str]:
    return [str(finding) for finding in read(text, files).errors]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("X = 1", "1"),
        ("X=1", "1"),
        ("  X   =   1  ", "1"),
        ("x = 1", "1"),
        ("X = 1\r\nY = 2\r\n", "1"),
        ("X = 1\nX = 2", "2"),
        ("# X = 1\nX = 2", "2"),
        ("X = a = b", "a = b"),
        ("X = a # b", "a # b"),
        ("X =", ""),
        ("X = a \\\nb", "a b"),
        ("X = a\\\n   b", "ab"),
        ("X = a \\\n# no\nb", "a b"),
        ("X = a \\\n# no \\\nb", "a b"),
        ("X = a \\\n\nY = b", "a"),
        ("X = a, \\\n b, \\\n# c\n# d\nY = 1", "a, b,"),
        ("Y = a, \\\n# b\nX += 1", "1"),
        ("Y = a, \\\n# b\nif true\nX = 1\nendif", "1"),
        ("X = a:1 \\\n# b:1\nc:1 \\\n#d:1\n[fd00::1]:1 \\\n# e\n$(F):1", "a:1 c:1 [fd00::1]:1 :1"),
        ("X = a \\", "a"),
        ("# a \\\nX = b", "b"),
        ("A = 1\nX = $(A)\nA = 2", "2"),
        ("A = 1\nA = $(A)2\nA = $(a)3\nX = $(A)", "123"),
        ("X = $(X:5)", "5"),
        ("X = $(MISSING)", ""),
        ("X = $(MISSING:a b)", "a b"),
        ("A =\nX = $(A:5)", "5"),
        ("A = 7\nX = $(A:5)", "7"),
        ("A = 7\nX = $(B:$(A))", "7"),
        ("A = 7\nX = $(A )", "7"),
        ("X = $(SBIN)/had", "/usr/sbin/had"),
        ("SBIN = /opt\nX = $(SBIN)/had", "/opt/had"),
        ("X = $(DOLLAR)5", "$5"),
        ("X = $5", "$5"),
        ("A = 1\nX = $$(A)", "$$(A)"),
        ("X = $ENV(HOME)", "/root"),
        ("X = $ENV(NONE:x)", "x"),
        ("X = $ENV(HOME:x)", "/root"),
        ("X = 1\nHAD.X = 2", "2"),
        ("HAD.X = 2\nX = 1", "2"),
        ("X = 1\nHAD.X = $(X)2\nX = 3", "12"),
        ("HAD.X = $(X:4)2\nHAD.X = $(HAD.X)3", "423"),
        ("X = 1\nMASTER.X = 2", "1"),
        ("X @=end\na\n# no\n  b\n@end\nY = 1", "a\nb"),
        ("[section]\nX = 1", "1"),
        ("if true\nX = 1\nelse\nX = 2\nendif", "1"),
        ("if false\nX = 1\nelse\nX = 2\nendif", "2"),
        ("if ! false\nX = 1\nendif", "1"),
        ("if !defined A\nX = 1\nendif", "1"),
        ("A = 1\nif defined A\nX = 1\nelse\nX = 2\nendif", "1"),
        ("A =\nif defined A\nX = 1\nelse\nX = 2\nendif", "2"),
        ("A = 1\nif defined\tA # why\nX = 1\nelse # or\nX = 2\nendif", "1"),
        ("if true # always\nX = 1\nendif", "1"),
        ("if defined $(B)\nX = 1\nelse\nX = 2\nendif", "2"),
        ("A = yes\nif $(A)\nX = 1\nendif", "1"),
        ("X = 3\nif $(MISSING)\nX = 1\nendif", "3"),
        ("if 0\nX = 1\nelif T\nX = 2\nelif true\nX = 3\nelse\nX = 4\nendif", "2"),
        ("if f\nX = 1\nelif no\nX = 2\nelse\nX = 4\nendif", "4"),
        ("IF True\nX = 1\nENDIF", "1"),
        ("if false\nif true\nX = 1\nelse\nX = 2\nendif\nelse\nX = 3\nendif", "3"),
        ("if true\nif false\nX = 1\nelse\nX = 2\nendif\nendif", "2"),
        ("if false\nuse ROLE : Execute\nnonsense\nendif\nX = 1", "1"),
        ("use = 3\nX = $(use)", "3"),
        ("if = 3\nX = $(if)", "3"),
    ],
)
def test_each_construct_means_what_htcondors_manual_says(text: str, expected: str) -> None:
    assert value(text, HOME="/root") == expected


@pytest.mark.parametrize(
    ("text", "line", "said"),
    [
        ("\nuse EXPERIMENTAL : HAD", 2, "condor_config_val use EXPERIMENTAL:HAD"),
        ("@use UPGRADE:DISCARD", 1, "templates are not understood"),
        ("if version\nendif", 1, "write if version >= 23.10.0"),
        ("if maybe\nX = 1\nendif", 1, "neither true nor false"),
        ("if defined\nendif", 1, "defined takes one name"),
        ("if defined A B\nendif", 1, "defined takes one name"),
        ("if true\nX = 1", 1, "add endif"),
        ("X = 1\nendif", 2, "endif without if"),
        ("else", 1, "else without if"),
        ("if no\nelse if yes\nendif", 2, "write elif CONDITION"),
        ("if no\nELSEIF yes\nendif", 2, "write elif CONDITION"),
        ("if no\nelse yes\nendif", 2, "nothing may follow else"),
        ("A @=end\nB = 1\n@End", 1, "there is no line @end"),
        ("elif true", 1, "elif without if"),
        ("if true\nelse\nelse\nendif", 3, "else after else"),
        ("if true\nelse\nelif true\nendif", 3, "elif after else"),
        ("nonsense", 1, "write NAME = value"),
        ("X Y = 3", 1, "write NAME = value"),
        ("X = a:1,\ncm2:5145, cm3:5145", 2, "\\ at the end of the line above"),
        ("X = a:1,\n$(CM2):$(HAD_PORT)", 2, "\\ at the end of the line above"),
        ("include : missing.conf", 1, "/etc/hadelect/missing.conf does not exist"),
        ("include :", 1, "names no file"),
        ("include = /etc/x.conf", 1, "write include : FILE"),
        ("include /etc/x.conf", 1, "write include : FILE"),
        ("include : $(A", 1, "not closed"),
        ("include : /bin/ls |", 1, "hadelect runs no commands to read its configuration"),
        ("include command : /bin/ls", 1, "hadelect runs no commands to read its configuration"),
        ("include : loop.conf", 1, "include each other"),
        ("error : no way", 1, "error: no way"),
        ("if defined $RANDOM(1)\nendif", 1, "$RANDOM() is not understood"),
    ],
)
def test_a_mistake_is_one_error_with_its_file_and_line(text: str, line: int, said: str) -> None:
    found = errors(text, {"loop.conf": "include : loop.conf"})
    assert len(found) == 1
    assert said in found[0]
    where = FILE if "loop" not in text else FILE.parent / "loop.conf"
    assert found[0].startswith(f"{where}:{line}: ")


def test_all_errors_come_at_once() -> None:
    assert [line.split(":")[1] for line in errors("a\nX = 1\nuse A : B\nb")] == ["1", "3", "4"]


def test_an_included_file_is_read_in_place_and_relative_to_the_including_file() -> None:
    language = read(
        "X = 1\ninclude : sub/a.conf\ninclude ifexist : none\nY = $(X)\n",
        {"sub/a.conf": "X = 2\ninclude : b.conf\n", "sub/b.conf": "Z = $(X)\n"},
    )
    assert not language.errors
    assert [language.macros.expand(f"$({name})") for name in "XYZ"] == ["2", "2", "2"]


def test_an_unreadable_include_is_an_error_of_the_including_line(tmp_path: Path) -> None:
    main = tmp_path / "main.conf"
    main.write_text(f"X = 1\ninclude : {tmp_path}\ninclude : a\0b\n")
    language = Language(Macros({}))
    language.read(main)
    first, second = map(str, language.errors)
    assert first.startswith(f"{main}:2: ")
    assert "cannot be read (Is a directory)" in first
    assert second.startswith(f"{main}:3: ")
    assert "\0" not in second


def test_a_local_config_file_is_a_warning_if_missing_and_an_error_if_unreadable(
    tmp_path: Path,
) -> None:
    """A command in place of a file is not run, and gets a warning."""
    (tmp_path / "commands").write_text("include command : /bin/x --password y\nX = 1\n")
    main = tmp_path / "condor_config"
    main.write_text("LOCAL_CONFIG_FILE = commands, none, .\n")
    language = Language(Macros({}))
    language.read(main)
    assert language.macros.expand("$(X)") == "1"
    command, missing = map(str, language.warnings)
    assert command.startswith(
        f"{tmp_path}/commands:1: include: hadelect runs no commands to read its configuration"
    )
    assert missing.startswith(f"{main}:1: LOCAL_CONFIG_FILE: {tmp_path}/none is not read (No such")
    (error,) = map(str, language.errors)
    assert f"{tmp_path} is not read (Is a directory)" in error
    main.write_text("LOCAL_CONFIG_FILE = /bin/x --password y |\n")
    language = Language(Macros({}))
    language.read(main)
    (warning,) = map(str, language.warnings)
    assert "password" not in warning


def test_the_name_of_an_included_file_may_use_variables() -> None:
    language = read("D = sub\n@INCLUDE : $(D)/a.conf", {"sub/a.conf": "X = 2"})
    assert not language.errors
    assert language.macros.expand("$(X)") == "2"


@pytest.mark.parametrize(
    ("templates", "warnings"), [("host_based, strong", 0), ("strong, host_based", 0), ("strong", 1)]
)
def test_templates_that_allow_hosts_get_no_warning(templates: str, warnings: int) -> None:
    """Without these templates, a pool that has no TLS would not start."""
    assert len(read(f"use SECURITY : {templates}").warnings) == warnings


def test_a_warning_statement_gives_a_warning_and_no_error() -> None:
    language = read("A = 5\nwarning : A is $(A)")
    assert [str(item) for item in language.warnings] == [f"{FILE}:2: warning: A is 5"]
    assert not language.errors


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("A = $(B)\nB = $(A)\nX = $(A)", "refers to itself"),
        ("X = $RANDOM_CHOICE(1,2)", "$RANDOM_CHOICE() is not understood"),
        ("X = $ENV(NONE)", "the environment has no NONE"),
        ("X = $(a b)", "names no variable"),
        ("X = $(A", "not closed"),
        (
            "\n".join(f"A{i} = $(A{i + 1})$(A{i + 1})" for i in range(30)) + "\nX = $(A0)",
            "too many expansions",
        ),
    ],
)
def test_an_invalid_or_endless_expansion_is_refused_with_the_reason(text: str, said: str) -> None:
    language = read(text)
    assert not language.errors
    with pytest.raises(
        InvalidValue, match=said.replace("(", r"\(").replace(")", r"\)").replace("$", r"\$")
    ):
        language.macros.expand("$(X)")


def test_self_reference_cannot_grow_for_ever() -> None:
    assert "longer than" in errors("X = aaaaaaaa\n" + "X = $(X)$(X)\n" * 40)[0]


WORDS = st.sampled_from(
    [
        *("X", "Y", "=", "$(X)", "$(Y:z)", "$(", ")", "$ENV(HOME)", "$ENV(", "$$", "$F("),
        *("if", "elif", "else", "endif", "defined", "version", "true", "!", "include", "use"),
        *("error", "warning", "@=", "@end", "@", "[", "#", "\\", "\n", " ", ":", "a.conf"),
        *("\r", "\0", "\x0b", "é", "\udcff"),
    ]
)


@pytest.mark.ci
@given(st.lists(WORDS, max_size=60).map("".join) | st.text(max_size=200))
def test_no_text_crashes_the_parser(text: str) -> None:
    language = read(text, {"a.conf": text}, HOME="/root")
    for finding in (*language.errors, *language.warnings):
        assert "\n" not in str(finding)
    for definition in language.macros.definitions():
        with contextlib.suppress(InvalidValue):
            language.macros.expand(definition.text)


NAMES = st.from_regex(r"[A-Za-z_][A-Za-z0-9_]{0,8}", fullmatch=True).filter(
    lambda name: name.lower() not in {"dollar", "sbin"}
)
PLAIN = st.text(st.characters(codec="ascii", exclude_characters="$\\\r\n\0", min_codepoint=32))


@pytest.mark.ci
@given(NAMES, PLAIN)
def test_a_value_without_dollar_and_backslash_is_only_stripped(name: str, text: str) -> None:
    assert value(f"{name} = {text}", name) == text.strip()
