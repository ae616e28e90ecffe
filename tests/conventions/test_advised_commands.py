"""Every command that hadelect advises is right for a pool with a name (core/texts/pool_name.py)."""

import ast
import re
from collections.abc import Iterator

import pytest

from hadelect.cli.main import COMMANDS
from hadelect.core.texts import pool_name
from hadelect.core.texts.log_events import Kind, logged
from hadelect.net.web.server import web_page
from tests.support.processes import ROOT

WORDS = {name for name, value in vars(pool_name).items() if isinstance(value, pool_name.Word)}
COMMAND = rf"hadelect (?:{'|'.join(COMMANDS)})\b"
FOR_ONE_POOL = re.compile(rf"{COMMAND}|`hadelect $|hadelect-(?:had|replication|monitor)\b")
# These files only describe the product, or use a configuration of their own.
NO_ADVICE = ("config/schema.py", "core/texts/pool_name.py", "cli/demo/", "pb/")


def faults_in(source: str) -> Iterator[str]:
    """Yield each command that lacks the pool's name, and each use of WORDS at import time."""
    tree = ast.parse(source)
    functions = [
        node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    late = {node for function in functions for part in function.body for node in ast.walk(part)}
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    helps = {
        one.value for one in ast.walk(tree) if isinstance(one, ast.keyword) and one.arg == "help"
    }
    for node in ast.walk(tree):
        match node:
            case ast.Constant(str(text)) if node not in docstrings and node not in helps:
                yield from (f"{node.lineno}: {found}" for found in FOR_ONE_POOL.findall(text))
            case ast.Name(name) if name in WORDS and node not in late:
                yield f"{node.lineno}: {name} outside a function"


@pytest.mark.full
def test_no_message_has_a_command_or_a_unit_without_the_pools_name() -> None:
    """Write f"`{HADELECT} status`" or f"`systemctl start {HAD_UNIT}`", inside a function."""
    top = ROOT / "hadelect"
    names = [str(path.relative_to(top)) for path in top.rglob("*.py")]
    found = [
        f"{name}:{fault}"
        for name in names
        if not name.startswith(NO_ADVICE)
        for fault in faults_in((top / name).read_text())
    ]
    assert found == []


@pytest.mark.parametrize(
    "source",
    [
        'def f(): return "see `hadelect status`"',
        'def f(verb): return f"`hadelect {verb}` helps"',
        'def f(): return "see `journalctl -u hadelect-had`"',
        'SEE = f"see `{HADELECT} status`"',
    ],
)
def test_the_check_finds_a_command_without_the_pools_name(source: str) -> None:
    assert len(list(faults_in(source))) == 1


@pytest.mark.usefixtures("named_pool")
def test_the_web_page_names_the_pool() -> None:
    page = web_page("{{hadelect}}, says a user")
    assert '<body data-hadelect="hadelect --pool-name b" data-unit="hadelect-had@b">' in page
    assert FOR_ONE_POOL.findall(page.partition("<script>")[2]) == []
    assert "{{hadelect}}, says a user" in page


@pytest.mark.usefixtures("named_pool")
def test_the_pools_name_is_not_inserted_into_a_users_reason() -> None:
    assert "`hadelect --pool-name b restart`" in str(logged(Kind.LEFT_STOPPED, scheduler="X"))
    reason = "`hadelect status` and {hadelect} said so"
    assert str(logged(Kind.DRAINED, because=reason)).endswith(reason)
