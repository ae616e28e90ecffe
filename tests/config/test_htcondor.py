"""hadelect and HTCondor's own parser find the same values in the same files.

The package `htcondor` has that parser. It exits at the first file that it refuses, so files with
mistakes are in test_parser.py.
"""

import json
import platform
import subprocess
import sys
from pathlib import Path

import pytest

from hadelect.config import parser
from hadelect.config.load import load
from hadelect.config.own_entry import this_host
from hadelect.config.schema import builtins
from tests.support import needs

# `make dev` installs both ruff and the parser. So in CI, a missing parser is a failure, not a skip.
pytestmark = [pytest.mark.ci, needs.module("ruff").mark]

# Prints the values as JSON. It reads all files in one process: the import takes half a second.
ASK_HTCONDOR = """
import json, os, sys
os.environ["CONDOR_CONFIG"] = "/dev/null"
import htcondor2
found = {}
for path, names in json.load(sys.stdin).items():
    os.environ["CONDOR_CONFIG"] = path
    print(path, file=sys.stderr)
    htcondor2.reload_config()
    found[path] = [str(htcondor2.param.get(name) or "").strip() for name in names]
print(json.dumps(found))
"""

# Each text defines X.
TEXTS = [
    # Definitions.
    "x=1",
    "\tX\t=\t1\t",
    "X = 1\r\nY = 2\r",
    "X : a b",
    "X: 1",
    "X =",
    "X = a = b # c",
    "1A = 3\na/b = 4\nX = $(1A)$(a/b)",
    "[section]\nX = 1",
    "INCLUDE = /usr/include/condor\nX = $(INCLUDE)",
    # References.
    "A = 1\nX = $(A)\nA = 2",
    "A = 1\nA = $(A)2\nA = $(a)3\nX = $(A)",
    "X = $(X:5) $(NONE) $(NONE:a b)",
    "A = 3\nX = $(X:$(A))",
    "A =\nX = $(A:5)",
    "X = $(DOLLAR)5 $5 $$(A)",
    "A = N\n$(A)_1 = 5\nX = $(N_1)",
    "A = X\n$(A) += 5\n$(A) += 6",
    # Continuations and comments.
    "X = a \\\n   b\\\n   c",
    "X = a \\\n\nY = b",
    "X = a, \\\n# b, \\\n    c",
    "X = a \\\n# b \\\n# c \\\n d",
    # Here HTCondor appends the comment's last character to A. hadelect does not.
    "A = a, \\\n    b, \\\n# c\nX = 2",
    "\\\nX = 2",
    "# a \\\nX = b",
    # Appending.
    "A = 1\nA += 2\nX = $(A)",
    "A = 1\nA +,= 2\nA +;= 3\nX = $(A)",
    "A = 1\nA +&&= 2\nX = $(A)",
    "X += 2",
    "DAEMON_LIST += HAD\nX = $(DAEMON_LIST)",
    # Values of several lines.
    "X @=end\n  a\n# no\n\n b \\\n c\n@end\nY = 1",
    "X = 1\nX @=e\n$(X)\n2\n@e",
    # Conditions.
    "if true\nX = 1\nelse\nX = 2\nendif",
    "if 0.0\nX = 1\nelif t\nX = 2\nendif",
    "if 5\nX = 1\nendif",
    "if $(NONE)\nX = 1\nelse\nX = 2\nendif",
    "if ! defined MINUTE\nX = 1\nelse\nX = 2\nendif",
    "if defined true\nX = 1\nendif",
    "if defined Y\nX = 1\nelif defined 5\nX = 2\nendif",
    "if defined use SECURITY:recommended\nX = 1\nendif",
    "X = 0\nif false\nif true\nX = 1\nendif\nelif false\nX = 2\nendif",
    ":if true\n:X = 1\n:endif",
    *(
        f"if {condition}\nX = 1\nelse\nX = 2\nendif"
        for condition in (
            "version >= 23.10.0",
            "version < 8.9.7",
            "version == 26.2",
            "version > 26.2",
            "version <= 26.2.1",
            "version == 26.2.2",
            "version != 8.1.6",
            "! version >= 8.1.6",
        )
    ),
    # Other files.
    "include : ROOT/one\nX = $(ONE)",
    "@include ifexist : ROOT/none\nX = 1",
    "include command into ROOT/one : /bin/false\nX = $(ONE)",
    "include ifexist command into ROOT/one : /bin/false\nX = $(ONE)",
    "warning : hello\nX = 1",
    # What HTCondor defines by itself.
    "X = 5 * $(MINUTE) $(HOUR) $(COLLECTOR_PORT) $(SHARED_PORT_PORT) $(MAX_DEFAULT_LOG)",
    "X = $(HOSTNAME) $(CONFIG_ROOT) $(ARCH) $(OPSYS) $(UNAME_ARCH) $(UNAME_OPSYS) $(TILDE)",
    "LOCAL_DIR = /l\nX = $(ETC) $(LOG) $(SPOOL) $(EXECUTE) $(LOCK) $(RUN)",
    "RELEASE_DIR = /opt/c\nX = $(BIN) $(SBIN) $(LIB) $(LIBEXEC) $(NEGOTIATOR)",
    # Templates.
    "use ROLE : CentralManager\nX = $(DAEMON_LIST)",
    "use role:execute, Submit\nX = $(DAEMON_LIST)",
    "use ROLE : Personal\nX = $(DAEMON_LIST) $(COLLECTOR_HOST)",
    "use ROLE : get_htcondor_central_manager\nX = $(DAEMON_LIST)",
    "use security : recommended(condor, root)\nX = 1",
    "use SECURITY : HOST_BASED\nCONDOR_HOST = cm\nX = $(ALLOW_ADMINISTRATOR) $(ALLOW_NEGOTIATOR)",
    # Files that the main file names.
    "LOCAL_CONFIG_DIR = ROOT/config.d\nX = early",
    "LOCAL_CONFIG_DIR = ROOT/config.d\nLOCAL_CONFIG_FILE = ROOT/one, ROOT/two",
    "LOCAL_CONFIG_FILE = ROOT/three",
    "LOCAL_CONFIG_DIR = ROOT/config.d\nLOCAL_CONFIG_DIR_EXCLUDE_REGEXP = .*late.*",
    "LOCAL_CONFIG_FILE = ROOT/none\nREQUIRE_LOCAL_CONFIG_FILE = false\nX = 1",
]

FILES = {
    "one": "ONE = 1\nX = of one",
    "two": "X = $(X) and two",
    "three": "LOCAL_CONFIG_FILE = ROOT/three, ROOT/two\nX = three",
    "config.d/10-first": "X = $(X:none) first",
    "config.d/20-late.config": "X = $(X) late",
    "config.d/30~": "X = backup",
    "config.d/40.rpmsave": "X = old",
}

# The main files of HTCondor's packages, without comments. ROOT/ stands for /.
MAIN = """
RELEASE_DIR = ROOT/usr
LOCAL_DIR = ROOT/var
LOCAL_CONFIG_FILE = ROOT/etc/condor/condor_config.local
REQUIRE_LOCAL_CONFIG_FILE = false
LOCAL_CONFIG_DIR = ROOT/usr/share/condor/config.d,ROOT/etc/condor/config.d
RUN     = $(LOCAL_DIR)/run/condor
LOG     = $(LOCAL_DIR)/log/condor
LOCK    = $(LOCAL_DIR)/lock/condor
SPOOL   = $(LOCAL_DIR)/SPOOL
EXECUTE = $(LOCAL_DIR)/lib/condor/execute
ETC     = /etc/condor
BIN     = $(RELEASE_DIR)/bin
INCLUDE = $(RELEASE_DIR)/include/condor
SBIN    = $(RELEASE_DIR)/sbin
LIBEXEC = $(RELEASE_DIR)/libexec/condor
SHARE   = $(RELEASE_DIR)/share/condor
"""
SPOOLS = {"debian": "spool/condor", "rpm": "lib/condor/spool"}
SECURITY = """
if version >= 23.10.0
    use security:recommended
else
    use security:recommended_v9_0
endif
"""
POOL = """
HAD_LIST = 127.0.0.1:51450, \\
   127.0.0.2:51450, \\
#  127.0.0.3:51450, \\

HAD_USE_PRIMARY = (True)
HAD_UPDATE_INTERVAL = 5 * $(MINUTE)
HAD_ARGS = -f -p 51450
STATE_FILE = $(SPOOL)/Accountantnew.log
MAX_HAD_LOG = $(MAX_DEFAULT_LOG)
use ROLE : CentralManager
"""
NAMES = (
    *("HAD_LIST", "HAD_USE_PRIMARY", "HAD_UPDATE_INTERVAL", "HAD_ARGS", "STATE_FILE"),
    *("MAX_HAD_LOG", "DAEMON_LIST", "NEGOTIATOR", "LOG"),
)


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text.replace("ROOT/", f"{directory}/") + "\n")


@pytest.fixture(scope="module")
def theirs(tmp_path_factory: pytest.TempPathFactory) -> dict[Path, list[str]]:
    """The values that HTCondor's parser finds. The key is the path of the main file."""
    if platform.machine() not in {"x86_64", "aarch64"}:
        needs.excuse("an architecture for which HTCondor has a wheel")
    root = tmp_path_factory.mktemp("condor")
    write(root, FILES)
    write(root, {f"{number}.conf": text for number, text in enumerate(TEXTS)})
    asked = {str(root / f"{number}.conf"): ("X",) for number in range(len(TEXTS))}
    for package, spool in SPOOLS.items():
        files = {
            "condor_config": MAIN.replace("SPOOL\n", f"{spool}\n"),
            "config.d/00-kbdd": "DAEMON_LIST = $(DAEMON_LIST) KBDD",
            "config.d/00-security": SECURITY,
            "config.d/30-pool": POOL,
        }
        write(root / package, {f"etc/condor/{name}": text for name, text in files.items()})
        asked[str(root / package / "etc/condor/condor_config")] = NAMES
    done = subprocess.run(
        [sys.executable, "-c", ASK_HTCONDOR],
        input=json.dumps(asked),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-500:]
    return {Path(path): found for path, found in json.loads(done.stdout).items()}


def read(path: Path) -> parser.Language:
    host = this_host()
    return parser.read(path, (), {}, builtins(host.name, host.addresses))


def test_each_construct_means_what_it_means_to_htcondor(theirs: dict[Path, list[str]]) -> None:
    for path, expected in list(theirs.items())[: len(TEXTS)]:
        language = read(path)
        assert [str(finding) for finding in language.errors] == []
        assert [language.macros.expand("$(X)")] == expected, path.read_text()


@pytest.mark.parametrize("package", SPOOLS)
def test_the_files_of_htcondors_packages_are_read_as_htcondor_reads_them(
    theirs: dict[Path, list[str]], package: str
) -> None:
    (main,) = (path for path in theirs if package in path.parts)
    language = read(main)
    assert language.errors == language.warnings == []
    found = dict(zip(NAMES, (language.macros.expand(f"$({name})") for name in NAMES), strict=True))
    expected = dict(zip(NAMES, theirs[main], strict=True))
    assert expected.pop("HAD_USE_PRIMARY") == "True"
    assert found.pop("HAD_USE_PRIMARY") == "(True)"
    assert found == expected
    assert found["STATE_FILE"].endswith(f"{SPOOLS[package]}/Accountantnew.log")
    assert found["DAEMON_LIST"] == "MASTER KBDD COLLECTOR NEGOTIATOR"
    sets = [f"HAD_STATE_DIR={main.parent}/state", "NEGOTIATOR=/bin/sleep", "HAD_ARBITRATION=none"]
    config = load(main, sets, {}, member="127.0.0.1:51450")
    assert (config.use_primary, config.log.update_interval) == (True, 300)
    (warning,) = config.warnings
    assert f"{main.parent}/config.d/30-pool:11: DAEMON_LIST: condor_master starts" in warning
