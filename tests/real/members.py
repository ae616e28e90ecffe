"""The steps of members.md for a Slurm cluster."""

import re

from tests.real.machines import on_all
from tests.real.manual import printed_commands
from tests.real.slurm import edit_slurm_conf


def bring_in(signer, new, options="", others=()):
    """Issue a certificate, and do the steps of `init` up to `activate`.

    `others` are further machines whose slurm.conf gets the new name.
    """
    enter, command = printed_commands(signer.sh(f"hadelect certs issue {new}"))
    command = command.replace("init --from", f"init {options} --from")
    edit_slurm_conf([signer, new, *others], printed_commands(signer.sh(f"{enter}; {command}")))
    print(new.sh("hadelect activate"))


def change_members(cluster, desk, command):
    """Run the command, and write the lines that it prints into the named members' configuration."""
    print(printed := desk.sh(command))
    names = re.findall(r"(\w+):51450", re.findall("write this on (.*), then", printed)[0])
    lines = re.findall(r"^  ((\w+) =.*)", printed, re.MULTILINE)
    edits = " ".join(f"-e 's/^{name} *=.*/{line}/'" for line, name in lines)
    named = [one for one in cluster.machines if one.name in names]
    on_all(named, f"sed -i {edits} /etc/hadelect/hadelect.conf; hadelect reload")
    return names
