"""Gives hatch the version. It notes the commit first, so that wheel and sdist name it, too."""

import runpy
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent

subprocess.run(["sh", ROOT / "scripts/built-from"], check=True)
__version__ = runpy.run_path(str(ROOT / "hadelect/build.py"))["version"]()
