"""Lets plain `pytest` run only the quick tests, as `make test` does.

If you name a file or a folder below tests/, all its tests run. The option -m chooses by marks.
"""

from pathlib import Path

import pytest

QUICK = "not (ci or full or release)"
STORIES = Path(__file__).parents[1] / "e2e"


def pytest_configure(config: pytest.Config) -> None:
    tests = (config.rootpath / "tests").resolve()
    named = [(config.invocation_params.dir / argument).resolve() for argument in config.args]
    if not config.option.markexpr and any(tests.is_relative_to(path) for path in named):
        config.option.markexpr = QUICK


def pytest_report_header(config: pytest.Config) -> list[str]:
    hint = "only the quick tests are selected; name a file or a folder to run all of its tests"
    return [hint] if config.option.markexpr == QUICK else []


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save the time to load the stories, none of which is quick."""
    return (config.option.markexpr == QUICK and collection_path == STORIES) or None
