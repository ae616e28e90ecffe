"""The tests' own set-up avoids a fault of Python 3.11 (conftest.py)."""

import ast
import gc


def test_a_collection_that_parses_does_not_break_another_parse():
    def parse_too(*_):
        ast.parse("1")

    gc.callbacks.append(parse_too)
    try:
        assert len(ast.parse("x = [1]\n" * 500).body) == 500
    finally:
        gc.callbacks.remove(parse_too)
