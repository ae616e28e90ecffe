"""`python scripts/sim_compiled.py [OPTIONS]`: `python -m tests.simulator [OPTIONS]`, but compiled.

Copies core and simulator to build/sim, compiles the copy with mypyc, checks that it runs some days
exactly as the interpreter does, and runs it. An unchanged copy is not compiled or checked again.

mypyc is fast only with classes of its own. So in the copy each frozen value is a plain class with
generated methods, and `replace(value, a=1, b=2)` is the method `value._with_a__b(1, 2)`.
"""

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUILD = ROOT / "build" / "sim"
OPTIMISATION = os.environ.get("MYPYC_OPT_LEVEL", "1")
CFLAGS = "-fwrapv -DNDEBUG"  # In place of Python's: with -Wall, gcc 12 takes ten minutes longer.
# type-var is off, because the copy passes plain classes to `replace` and `asdict`.
MYPY_OPTIONS = ("--config-file=", "--disable-error-code=type-var", "--follow-imports=silent")

LIST_FILES = """
import sys, tests.simulator.__main__
ours = [it for name, it in sys.modules.items() if name.startswith(("hadelect", "tests."))]
print(*[module.__file__ for module in ours if module.__file__], sep="\\n")
"""
LIST_HASHES = """
from tests.simulator.days.swarm import bad_day
from tests.simulator.world.world import REPLICATING
for seed in range(24):
    print(seed, bad_day(seed).digest(), bad_day(seed, kind="brief").digest())
for seed in range(24, 30):
    print(seed, bad_day(seed, REPLICATING).digest(), bad_day(seed, kind="operator").digest())
    print(seed, bad_day(seed, kind="verdict").digest())
"""
# Only the code behind the reports uses room.py.
INTERPRETED = (
    "__init__.py",
    "__main__.py",
    "frozen.py",
    "reports_referee.py",
    "report_reader.py",
    "room.py",
)
# For the few calls that name no fields, and for the interpreted files; appended to core/frozen.py.
BY_NAME = """
if not TYPE_CHECKING:
    def asdict(value): return value._asdict()
    def astuple(value): return values_of(value)
    def replace(value, /, **changes):
        if isinstance(value, msgspec.Struct): return msgspec.structs.replace(value, **changes)
        return type(value)(**asdict(value) | changes)
def values_of(value: Any) -> tuple[object, ...]: return tuple(asdict(value).values())
def in_words(value: Any) -> str:
    fields = ", ".join(f"{name}={it!r}" for name, it in asdict(value).items())
    return f"{type(value).__name__}({fields})"
"""

type Fields = dict[str, ast.AnnAssign]


class Calls(ast.NodeTransformer):
    """Turns calls of `replace` into calls of methods, and collects the fields that they name."""

    def __init__(self) -> None:
        self.changes: set[tuple[str, ...]] = set()

    def visit_Call(self, node: ast.Call) -> ast.Call:
        self.generic_visit(node)
        names = tuple(keyword.arg or "" for keyword in node.keywords)
        if ast.unparse(node.func) != "replace" or not all(names):
            return node
        self.changes.add(names)
        method = ast.Attribute(node.args[0], f"_with_{'__'.join(names)}")
        return ast.Call(method, [keyword.value for keyword in node.keywords], [])


def methods(name: str, fields: Fields, changes: set[tuple[str, ...]]) -> str:
    """The source of what msgspec gives to a frozen value."""
    typed = {field: f"{field}: {ast.unparse(node.annotation)}" for field, node in fields.items()}
    named = ", ".join(f"'{field}': self.{field}" for field in fields)
    equal = "".join(f" and self.{field} == other.{field}" for field in fields)
    source = f"""
def _asdict(self) -> dict[str, object]: return {{{named}}}
def __init__(self, {", ".join(map(ast.unparse, fields.values()))}) -> None:
    pass; {"; ".join(f"self.{field} = {field}" for field in fields)}
def __eq__(self, other: object) -> bool: return self is other or isinstance(other, {name}){equal}
def __hash__(self) -> int: return hash(_frozen.values_of(self))
def __repr__(self) -> str: return _frozen.in_words(self)
def __reduce__(self) -> tuple[object, ...]: return {name}, _frozen.values_of(self)
"""
    for change in sorted(changes):
        if set(change) <= set(fields):
            arguments = ", ".join(field if field in change else f"self.{field}" for field in fields)
            head = f"_with_{'__'.join(change)}(self, {', '.join(typed[it] for it in change)})"
            source += f"def {head} -> '{name}': return {name}({arguments})\n"
    return source


def make_plain(kind: ast.ClassDef, known: dict[str, Fields], changes: set[tuple[str, ...]]) -> None:
    """Turn a frozen struct into a plain class. `known` has the earlier structs of its file."""
    base = ast.unparse(kind.bases[0]) if kind.bases else ""
    is_marked = any("frozen" in ast.unparse(mark) for mark in kind.decorator_list)
    if not (is_marked or base == "Frozen" or base in known):
        return
    own = {ast.unparse(it.target): it for it in kind.body if isinstance(it, ast.AnnAssign)}
    known[kind.name] = known.get(base, {}) | own
    kind.decorator_list, kind.keywords = [], []
    kind.bases = kind.bases if base in known else []
    body = [ast.AnnAssign(it.target, it.annotation, None, 1) for it in own.values()]
    if base not in known:
        body += ast.parse(f"__match_args__ = {tuple(own)}").body
    body += ast.parse(methods(kind.name, known[kind.name], changes)).body
    for node in kind.body:
        source = ast.unparse(node).replace("-> Self:", f"-> '{kind.name}':")
        if source.startswith("@cached_property"):
            body += ast.parse(cached(node)).body
        elif not isinstance(node, ast.AnnAssign):
            # A copy between a class and its subclass need not go through a tuple.
            copied = ", ".join(rf"\1.{field}" for field in known.get(base, ()))
            body += ast.parse(re.sub(r"\*astuple\((\w+)\)(\[:-1\])?", copied, source)).body
    kind.body = body


def cached(method: ast.FunctionDef) -> str:
    """The source of a `cached_property` for a class without a __dict__."""
    name, returns = method.name, ast.unparse(method.returns)
    method.name, method.decorator_list = f"_compute_{name}", []
    return f"""
_has_{name}: bool = False
_cached_{name}: {returns}
{ast.unparse(method)}
@property
def {name}(self) -> {returns}:
    if not self._has_{name}:
        self._cached_{name}, self._has_{name} = self._compute_{name}(), True
    return self._cached_{name}
"""


def is_compiled(file: Path) -> bool:
    """Only the core and the simulator are compiled, and not the code behind `status`."""
    is_hot = file.is_relative_to("hadelect/core") or file.is_relative_to("tests")
    return is_hot and file.name not in INTERPRETED


def sources() -> dict[Path, str]:
    """The files of the copy."""
    files = [Path(line).relative_to(ROOT) for line in output_of(LIST_FILES, ROOT).splitlines()]
    texts = {file: (ROOT / file).read_text() for file in files}
    calls = Calls()
    trees = {it: calls.visit(ast.parse(texts[it])) for it in files if is_compiled(it)}
    for file, tree in trees.items():
        known: dict[str, Fields] = {}
        for node in tree.body:
            if isinstance(node, ast.ClassDef):
                make_plain(node, known, calls.changes)
        # mypyc looks up a constant by its name each time, unless it is Final.
        text = re.sub(r"(?m)^([A-Z_]{2,}) = ", r"\1: Final = ", ast.unparse(tree))
        texts[file] = (
            f"from typing import Final\nfrom hadelect.core import frozen as _frozen\n{text}\n"
        )
    texts[Path("hadelect/core/frozen.py")] += BY_NAME
    stub = Path("hadelect/pb/control_pb2.pyi")  # The simulated operator reads a StatusReply.
    texts[stub] = (ROOT / stub).read_text()
    folders = {Path("tests"), *(file.parent for file in files if file.is_relative_to("tests"))}
    return texts | {folder / "__init__.py": "" for folder in sorted(folders)}


def output_of(program: str, directory: Path) -> str:
    return subprocess.check_output([sys.executable, "-c", program], cwd=directory, text=True)


def build(texts: dict[Path, str]) -> None:
    shutil.rmtree(BUILD, ignore_errors=True)
    for file, text in texts.items():
        (BUILD / file).parent.mkdir(parents=True, exist_ok=True)
        (BUILD / file).write_text(text)
    print(f"compiling in {BUILD}; this takes some minutes", flush=True)
    compiled = [file for file in texts if is_compiled(file)]
    settings = {"MYPYC_OPT_LEVEL": OPTIMISATION, "MYPYC_DEBUG_LEVEL": "0", "CFLAGS": CFLAGS}
    command = [sys.executable, "-m", "mypyc", *MYPY_OPTIONS, *compiled]
    if subprocess.run(command, cwd=BUILD, env=os.environ | settings, check=False).returncode:
        sys.exit("mypyc failed; it needs a C compiler, and a simulator without type errors")
    if output_of(LIST_HASHES, BUILD) != output_of(LIST_HASHES, ROOT):
        sys.exit(
            "the compiled copy behaves differently from the interpreter: its log hashes differ"
        )
    print("the log hashes equal the interpreter's", flush=True)


def main() -> None:
    texts = sources()
    stamp, content = BUILD / "checked", repr((sys.version, OPTIMISATION, texts))
    if not stamp.exists() or stamp.read_text() != content:
        build(texts)
        stamp.write_text(content)
    os.chdir(BUILD)
    os.execv(sys.executable, [sys.executable, "-m", "tests.simulator", *sys.argv[1:]])


if __name__ == "__main__":
    main()
