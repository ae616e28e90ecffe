"""The entry point `hadelect`: its help, its imports, and errors without a traceback."""

import re
import sys
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from hadelect import __version__
from hadelect.cli.main import COMMANDS, cli, main
from scripts.pages.commands import below
from tests.support.processes import QUOTED_PYTHON, run_captured, run_hadelect


def test_help_names_every_command() -> None:
    answer = run_hadelect("--help")
    assert answer.returncode == 0
    for name, (_, _, about) in COMMANDS.items():
        assert f"  {name}" in answer.stdout
        assert about in answer.stdout


def test_help_groups_the_commands_by_task() -> None:
    text = CliRunner().invoke(cli, ["--help"], terminal_width=78).output
    sections = re.findall(r"^(?!Options)(\w.*):\n((?:  .*\n)+)", text, re.MULTILINE)
    names = {title: [line.split()[0] for line in lines.splitlines()] for title, lines in sections}
    assert names["Stop failovers for maintenance"] == ["pause", "resume", "disable", "enable"]
    assert [name for section in names.values() for name in section] == list(COMMANDS)


def test_every_help_has_the_words_of_the_manual_and_is_not_cut() -> None:
    """At 80 columns, no summary is shortened, and no word or option is divided."""
    flaw = re.compile(r"central manager|voter|controllee|leadership|\w\.\.\.$|\w-$", re.MULTILINE)
    top = click.Context(cli, info_name="hadelect", terminal_width=78)
    found = {one.command_path: flaw.findall(one.get_help()) for one in (top, *below(top))}
    assert {path: flaws for path, flaws in found.items() if flaws} == {}


@pytest.mark.parametrize("command", COMMANDS)
def test_on_another_system_every_command_asks_for_linux(command, monkeypatch, capsys) -> None:
    monkeypatch.setattr(sys, "argv", ["hadelect", command, "--help"])
    monkeypatch.setattr(sys, "platform", "darwin")
    with pytest.raises(SystemExit, match="64"):
        main()
    assert "hadelect needs Linux" in capsys.readouterr().err


def test_python_runs_the_package_as_the_command() -> None:
    answer = run_captured([sys.executable, "-m", "hadelect", "--version"])
    assert answer.stdout == f"hadelect {__version__}\n"


@pytest.mark.parametrize(
    ("line", "hint"),
    [("status --json", "--format json?"), ("--config x status", "write it after the command")],
)
def test_an_option_in_a_foreign_style_gets_a_hint(line, hint, monkeypatch, capsys) -> None:
    monkeypatch.setattr(sys, "argv", ["hadelect", *line.split()])
    with pytest.raises(SystemExit, match="64"):
        main()
    assert hint in capsys.readouterr().err


def test_the_tab_key_gives_no_error_after_an_unknown_command() -> None:
    assert ShellComplete(cli, {}, "hadelect", "_").get_completions(["nope"], "x") == []


def test_version_is_printed() -> None:
    assert run_hadelect("--version").stdout == f"hadelect {__version__}\n"


@pytest.mark.full
@pytest.mark.parametrize("words", [["--help"], ["--version"], ["had", "--help"]])
def test_help_and_version_load_neither_grpc_nor_rich_nor_asyncio(words: list[str]) -> None:
    script = (
        "import sys, atexit\n"
        "from hadelect.cli.main import main\n"
        "atexit.register(lambda: sys.stderr.write(\n"
        "    ' '.join(sorted({'grpc', 'rich', 'asyncio'} & set(sys.modules)))))\n"
        f"sys.argv[1:] = {words!r}\n"
        "main()\n"
    )
    answer = run_captured([sys.executable, "-c", script])
    assert (answer.returncode, answer.stderr) == (0, "")


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help(name: str) -> None:
    answer = CliRunner().invoke(cli, [name, "--help"])
    assert answer.exit_code == 0, answer.output
    assert "Usage: " in answer.output


@pytest.mark.parametrize(
    "words, complaint",
    [
        (["bogus"], "No such command 'bogus'"),
        (["stauts"], "did you mean status?"),
        (["switchover"], "did you mean handover?"),
        (["maintenance"], "did you mean pause?"),
        (["pause", "--for", "2 hours", "--reason", "x"], "'2 hours' is not a duration; write 90s"),
        (["status", "--set", "HAD_PRESET"], "is not NAME=VALUE"),
        (["status", "--format", "xml"], "'xml' is not one of"),
        (["had", "-p", "0"], "0 is not in the range"),
        (["drain"], "Missing argument 'MEMBER'"),
        (["handover", "--force"], "--force needs --reason"),
        (["leader", "--wait", "long"], "'long' is not a valid float"),
    ],
)
def test_a_usage_error_is_one_line_and_exits_64(
    words: list[str],
    complaint: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Click's own exit code 2 would look like an answer of `status`."""
    monkeypatch.setattr(sys, "argv", ["hadelect", *words])
    with pytest.raises(SystemExit) as ended:
        main()
    said = capsys.readouterr()
    assert (ended.value.code, said.out) == (64, "")
    assert complaint in said.err
    assert len(said.err.splitlines()) == 1, said.err


def test_an_unexpected_exception_is_one_line_and_exits_70(tmp_path: Path) -> None:
    script = (
        "import sys\n"
        "from hadelect.cli import main as m\n"
        "m.COMMANDS['status'] = ('no.such.module', 'x', '')\n"
        "sys.argv[1:] = ['status']\n"
        "m.main()\n"
    )
    answer = run_captured([sys.executable, "-c", script])
    assert answer.returncode == 70
    assert len(answer.stderr.splitlines()) == 1
    assert "please report" in answer.stderr


@pytest.mark.full
def test_a_closed_pipe_ends_the_command_quietly_with_141() -> None:
    status = "status --set HAD_LIST=127.0.0.1:1"
    line = f"{QUOTED_PYTHON} -P -m hadelect.cli.main {status} | true; echo ${{PIPESTATUS[0]}}"
    answer = run_captured(["bash", "-c", line])
    assert (answer.stdout.strip(), answer.stderr) == ("141", "")


@pytest.mark.full
def test_a_full_disk_behind_stdout_exits_74_and_had_needs_no_stdout() -> None:
    shown = f"{QUOTED_PYTHON} -P -m hadelect.cli.main"
    for line, code, said in (
        (f"{shown} --help > /dev/full", 74, "cannot be written: No space left on device"),
        (f"{shown} had --config /none >&-", 78, "/none"),
    ):
        answer = run_captured(["bash", "-c", line])
        assert (answer.returncode, said in answer.stderr) == (code, True), answer.stderr


def test_without_arguments_the_help_goes_to_stderr_with_exit_code_64() -> None:
    answer = run_hadelect()
    assert (answer.returncode, answer.stdout) == (64, "")
    assert answer.stderr.startswith("Usage: hadelect")


BECOMES = """
import os
from hadelect.cli.had import had
os.execv = lambda _, argv: print(*argv[1:])
had.main(["-p", "51450"], standalone_mode=False)
"""


def test_had_becomes_the_supervisor_and_passes_its_options_on() -> None:
    """The command runs in its own process, because it changes the handling of signals."""
    done = run_captured([sys.executable, "-c", BECOMES])
    assert (done.stdout, done.stderr) == (
        "-Xlazy_imports=normal -P -m hadelect.supervisor -- -p 51450\n",
        "",
    )
