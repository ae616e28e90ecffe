"""Passwords in the configuration appear in no log, status or journal."""

import hashlib
from pathlib import Path

import pytest

from hadelect.config.errors import ConfigError, in_full
from hadelect.config.load import load
from hadelect.config.schema import VARIABLES, ValueKind
from hadelect.startup.reload import differences
from hadelect.state_dir.membership import rules_of
from tests.config.conftest import Load

SECRET = "hunter2"


def test_every_command_argument_and_environment_is_private() -> None:
    """The kind of a variable decides, so a new variable cannot be forgotten."""
    private = {row.name for row in VARIABLES if row.private}
    kinds = {ValueKind.ARGUMENTS, ValueKind.ENVIRONMENT}
    assert private == {row.name for row in VARIABLES if row.kind in kinds}
    assert {"<X>_ENVIRONMENT", "<X>_ARGS", "<X>_CHECK", "HAD_FENCE_COMMAND"} <= private


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("NEGOTIATOR_ENVIRONMENT", "PASSWORD=hunter"),
        ("NEGOTIATOR_ARGS", "--password hunter"),
        ("NEGOTIATOR_CHECK", "/bin/true hunter"),
        ("HAD_PRE_START", "/bin/true hunter"),
    ],
)
def test_a_reload_names_a_private_variable_but_not_its_values(
    loaded: Load, name: str, text: str
) -> None:
    none, one, other = loaded(f"{name}="), loaded(f"{name}={text}1"), loaded(f"{name}={text}2")
    for old, new in ((none, one), (one, other), (other, none)):
        (changed,) = (item for item in differences(old, new) if item.name == name)
        assert (changed.old, changed.new) == ("(changed)", "(changed)")
        assert str(changed).startswith(f"{name}: (changed), ")
        assert "hunter" not in str(changed)


@pytest.mark.parametrize(
    "line",
    [
        "NEGOTIATOR_ENVIRONMENT = A=1;hunter2",
        'NEGOTIATOR_ENVIRONMENT = "A=hunter2',
        "NEGOTIATOR_ENVIRONMENT = A=$(hunter2 x)",
        "NEGOTIATOR_ARGS = 'hunter2",
        "NEGOTIATOR = /bin/sleep hunter2",
        "HAD_PRE_START = tell --password hunter2",
        "HAD_PRE_START = /no/such/program --password hunter2",
        "HAD_PRE_START = PASSWORD=hunter2 /bin/true",
        "NEGOTIATOR_STOP = PASSWORD=hunter2 /bin/true",
        "--password hunter2",
        "NEGOTIATOR_ENVIRONMENT = PASSWORD=a$ENV(hunter2)",
        f"HAD_PRE_STRAT = {'hunter2' * 10_000}",
    ],
)
def test_errors_show_passwords_to_the_operator_alone(valid_conf: Path, line: str) -> None:
    """Errors go to the log, the history and the status. Only a local check uses `in_full`."""
    valid_conf.write_text(f"{valid_conf.read_text()}{line}\n")
    with pytest.raises(ConfigError) as refused:
        load(valid_conf, (), {})
    error = refused.value
    assert SECRET not in "\n".join((*error.lines, str(error)))
    assert any(f"{valid_conf}:6: " in problem for problem in error.problems)
    assert SECRET in "\n".join(map(in_full, error.problems))


@pytest.mark.parametrize(
    "line", ["NEGOTIATOR_ENVIRONMENT = A=hunter2 # s", "HAD_PRE_STRAT = /bin/true hunter2"]
)
def test_warnings_show_passwords_to_the_operator_alone(valid_conf: Path, line: str) -> None:
    """Every status contains the warnings."""
    valid_conf.write_text(f"{valid_conf.read_text()}{line}\n")
    (warning,) = load(valid_conf, (), {}).warnings
    assert f"{valid_conf}:6: {line.split(maxsplit=1)[0]}: " in warning
    assert SECRET not in warning
    assert f"{line}: " in in_full(warning)


def test_the_digest_of_the_probes_command_is_salted(loaded: Load) -> None:
    """The flight recorder stores this digest, so a plain hash would help to guess a password."""
    command = ("/bin/true", SECRET)
    plain = hashlib.sha256(repr([command]).encode()).hexdigest()
    assert rules_of(loaded(f"NEGOTIATOR_CHECK={' '.join(command)}")).check_digest != plain[:12]
