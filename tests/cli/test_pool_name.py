"""--pool-name chooses one of a machine's pools, in every command."""

import os
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner, Result

from hadelect.cli import pool_option
from hadelect.cli.main import cli
from hadelect.config import places
from hadelect.config.load import load_in_spite_of_errors
from hadelect.core.texts import pool_name

NAME, CONFIG = "HADELECT_POOL_NAME", "HADELECT_CONFIG"


@pytest.fixture(autouse=True)
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Three pools, none of which runs. Each one's socket is named after it."""
    monkeypatch.setattr(places, "DEFAULT_PATH", tmp_path / "hadelect/hadelect.conf")
    for name in ("", "a", "b"):
        conf = places.conf_of(name)
        conf.parent.mkdir(parents=True)
        conf.write_text(
            f"HAD_LIST = 127.0.0.1:1\nHAD_CONTROL_SOCKET = $(CONFIG_ROOT)/{name}.sock\n"
        )
    monkeypatch.chdir(tmp_path)
    return tmp_path / "hadelect"


def typed(line: str, **environ: str) -> Result:
    return CliRunner().invoke(cli, line, env=environ, catch_exceptions=False)


def commands(group: click.Group) -> Iterator[click.Command]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield command
        yield from commands(command) if isinstance(command, click.Group) else ()


def test_every_command_has_the_option() -> None:
    for command in (cli, *commands(cli)):
        assert [one.opts for one in command.params].count([pool_name.OPTION]) == 1, command.name
    assert (pool_option.OPTION, pool_option.VARIABLE) == (pool_name.OPTION, pool_name.VARIABLE)


@pytest.mark.parametrize(
    ("line", "environ", "meant"),
    [
        ("retry", {}, ""),
        ("retry", {NAME: ""}, ""),
        ("--pool-name a retry", {}, "a"),
        ("retry --pool-name=a", {}, "a"),
        ("--pool-name a retry --pool-name a", {}, "a"),
        ("member --pool-name a apply", {}, "a"),
        ("member --pool-name=a apply", {}, "a"),
        ("member apply --pool-name a", {}, "a"),
        ("retry", {NAME: "a"}, "a"),
        ("retry --pool-name b", {NAME: "a"}, "b"),
        ("--pool-name '' retry", {NAME: "a"}, ""),
        ("--pool-name a retry", {CONFIG: "hadelect/hadelect.conf"}, "a"),
        ("retry --pool-name ''", {CONFIG: "hadelect/pools/a/hadelect.conf", NAME: "a"}, ""),
        ("retry", {CONFIG: "hadelect/pools/a/hadelect.conf"}, "a"),
        ("retry --config hadelect/pools/b/hadelect.conf", {}, "b"),
        ("retry --config hadelect/pools/b/hadelect.conf", {NAME: "a"}, "b"),
        ("retry --config hadelect/hadelect.conf", {NAME: "a"}, ""),
    ],
)
@pytest.mark.usefixtures("with_units")
def test_the_command_and_its_advice_use_the_chosen_pool(
    line: str, environ: dict[str, str], meant: str
) -> None:
    said = typed(line, **environ).stderr
    assert f"/{meant}.sock does not exist" in said
    assert f"`systemctl start hadelect-had{meant and '@'}{meant}`" in said
    assert (pool_name.chosen(), os.environ.get(NAME)) == ("", None)


def test_the_option_and_the_file_must_name_one_pool() -> None:
    assert "two pools" in typed("retry --pool-name a --config hadelect/hadelect.conf").stderr


def test_a_unit_may_name_another_file_for_its_pool(etc: Path) -> None:
    said = typed("retry --pool-name c", **{NAME: "c", CONFIG: str(etc / "hadelect.conf")}).stderr
    assert f"{etc}/.sock does not exist" in said


@pytest.mark.parametrize("name", ["../a", "A", "a.b", "-a", "a b", "a" * 33, "a\n"])
def test_a_bad_name_is_refused(name: str) -> None:
    assert "is not a valid name for a pool" in typed(f"retry '--pool-name={name}'").stderr
    assert typed("retry", **{NAME: name}).exit_code == 78


def test_two_names_are_refused() -> None:
    assert "names two pools" in typed("--pool-name a retry --pool-name b").stderr


def test_the_error_for_an_unknown_pool_names_the_existing_pools() -> None:
    answer = typed("--pool-name c retry")
    assert answer.exit_code == 78
    assert "pools/c/hadelect.conf: does not exist" in answer.stderr
    assert "--pool-name a or b" in answer.stderr


@pytest.mark.usefixtures("named_pool")
@pytest.mark.parametrize(
    "text", ["", "HAD_STATE_DIR = $(HAD_A\x01)\x01\nHAD_HTTP_ADDRESS = what\n"]
)
def test_no_default_leads_to_the_pool_without_a_name(text: str) -> None:
    places.conf_of("b").write_text(text)
    pool = load_in_spite_of_errors(None, ())
    assert pool.control_socket == Path("/var/lib/hadelect-pools/b/control.sock")
    assert pool.http_address is None


@pytest.mark.parametrize("words", [["--pool-name"], ["state", "list", "--pool-name"]])
def test_a_shell_completes_the_names(words: list[str]) -> None:
    found = ShellComplete(cli, {}, "hadelect", "_").get_completions(words, "")
    assert [one.value for one in found] == ["a", "b"]
