"""The command with which one of hadelect's processes starts another one."""

import sys

# The package starts Python in isolated mode, so that PYTHONPATH and PYTHONHOME reach only the
# scheduler. Each further process keeps that mode. Both options keep the working directory off the
# path, where a file that is named like a module of the library would run as root.
# PYTHON_LAZY_IMPORTS must not postpone an import until a kill needs it.
RUN_MODULE = (sys.executable, "-Xlazy_imports=normal", "-I" if sys.flags.isolated else "-P", "-m")
