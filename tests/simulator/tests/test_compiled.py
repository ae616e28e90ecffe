"""The source that `make sim-compiled` generates must stay fit for mypyc."""

import subprocess
import sys

import pytest

from scripts import sim_compiled


@pytest.mark.full
@pytest.mark.release
def test_the_copy_for_mypyc_has_no_type_errors(tmp_path):
    """A type error stops mypyc. Without this test, only a long run would show that."""
    texts = sim_compiled.sources()
    for file, text in texts.items():
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(text)
    compiled = [file for file in texts if sim_compiled.is_compiled(file)]
    command = [sys.executable, "-m", "mypy", *sim_compiled.MYPY_OPTIONS, *compiled]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
