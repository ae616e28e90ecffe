"""Stand-ins for HTCondor's tools. Only tests/real uses the real tools."""

from pathlib import Path

from tests.support.processes import SHEBANG

CONFIG_VAL = f"""{SHEBANG}
import os, re, sys
known = {{"SHARED_PORT_PORT": "9618", "JOB_QUEUE_LOG": "$(SPOOL)/job_queue.log"}}
known |= {{name: "$(SBIN)/condor_" + name.lower() for name in ("NEGOTIATOR", "SCHEDD")}}
try:
    text = open(os.environ["CONDOR_CONFIG"]).read()
except OSError:
    sys.exit("the file does not exist")
if "-summary" in sys.argv:
    print(text)
    sys.exit()
files, at = [os.environ["CONDOR_CONFIG"]], {{}}
for file in files:
    for name, value in re.findall(r"(?m)^([\\w.]+) = ?(.*)$", open(file).read()):
        known[name], at[name] = value, file + ", line 1"
        files += [value] * (name == "LOCAL_CONFIG_FILE")
if "-verbose" in sys.argv:
    daemon, name = sys.argv[2], sys.argv[-1]
    name = daemon + "." + name if daemon + "." + name in known else name
    print(name + " = " + known[name] if known.get(name) else "")
    print(" # at:", at.get(name, "<Default>"))
    sys.exit()
if "-config" in sys.argv:
    print("Configuration source:\\n\\t" + files[0])
    sys.exit()
known |= {{name[8:]: value for name, value in os.environ.items() if name.startswith("_CONDOR_")}}
for name in sys.argv[3:]:
    if name in known:
        print(re.sub(r"\\$\\((\\w+)\\)", lambda macro: known[macro[1]], known[name]))
    else:
        print("Not defined:", name, file=sys.stderr)
sys.exit(any(name not in known for name in sys.argv[3:]))
"""


def install_tool(home: Path, name: str, script: str) -> None:
    (home / name).write_text(script if script.startswith("#!") else f"#!/bin/sh\n{script}\n")
    (home / name).chmod(0o755)
