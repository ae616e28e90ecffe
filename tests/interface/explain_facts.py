"""The keys below `facts` in `explain`, for each topic.

No table declares these keys, and a pool shows only a few topics. So they are read from the calls
in the core's source that make the lines.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

from hadelect import core
from hadelect.core.texts.sentences import Topic

MAKERS = {"reason", "blocking_reason"}


def facts_by_topic() -> dict[Topic, set[str]]:
    """Return the keys that a line of each topic can have."""
    found: dict[Topic, set[str]] = {}
    for file in Path(core.__file__).parent.rglob("*.py"):
        for topic, keys in lines_in(ast.parse(file.read_text())):
            found.setdefault(Topic[topic], set()).update(keys)
    assert found.keys() == set(Topic), f"no call makes the topics {set(Topic) - found.keys()}"
    return found


def lines_in(module: ast.Module) -> Iterator[tuple[str, set[str]]]:
    """Yield the topic's name and the keys of each call that makes a line."""
    for function in _all(ast.FunctionDef, module):
        for call in _all(ast.Call, function):
            makers = _all(ast.Name, *_sources(call.func, function, module))
            if call.args and any(name.id in MAKERS for name in makers):
                keys = set(_keys(call, function, module))
                for topic in _all(ast.Attribute, *_sources(call.args[0], function, module)):
                    if ast.unparse(topic.value) == Topic.__name__:
                        yield topic.attr, keys


def _keys(call: ast.Call, function: ast.FunctionDef, module: ast.Module) -> Iterator[str]:
    for keyword in call.keywords:
        if keyword.arg:
            yield keyword.arg
            continue
        literals = _all(ast.Dict, *_sources(keyword.value, function, module))
        assert literals, f"the keys of `{ast.unparse(call)}` cannot be found"
        yield from (ast.literal_eval(key) for literal in literals for key in literal.keys)


def _sources(value: ast.expr, function: ast.FunctionDef, module: ast.Module) -> list[ast.AST]:
    """Return `value`, and the assignments or the module's function from which it comes."""
    match value:
        case ast.Name(name):
            assigned = [
                one.value
                for one in _all(ast.Assign | ast.AnnAssign, function)
                if name in map(ast.unparse, getattr(one, "targets", None) or [one.target])
            ]
            return [value, *filter(None, assigned)]
        case ast.Call(ast.Name(name)):
            return [one for one in _all(ast.FunctionDef, module) if one.name == name]
    return [value]


def _all(kind, *trees: ast.AST) -> list:
    return [node for tree in trees for node in ast.walk(tree) if isinstance(node, kind)]
