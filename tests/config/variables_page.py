"""Writes the manual's table of configuration variables from the schema.

Usage: `python -m tests.config.variables_page FILE`. A test checks that the page is current.
"""

import sys
from pathlib import Path

from hadelect.config.schema import VARIABLES, Variable

HEAD = """# Configuration variables

This page lists every variable that you can set in hadelect.conf.
[How hadelect works](../admin/how-it-works.md) explains the words that are used here.
[Changing a setting](../admin/configure.md) has the steps for a change.
[Files](files.md) explains the syntax of hadelect.conf.

`<X>` stands for the name of the scheduler, which HAD_CONTROLLEE sets.
For example, with `HAD_CONTROLLEE = SLURMCTLD`, the variable `<X>_ARGS` is SLURMCTLD_ARGS.

The column *change* says what you must do so that a new value takes effect:

- **reload**: Run `hadelect reload` on the member. The new value takes effect at once.
  For a variable of the replication daemon or a certificate, also run
  `systemctl reload hadelect-replication`.
- **next start of `<X>`**: Run `hadelect reload` on the member. The new value takes effect when
  the scheduler next starts there, for example after `hadelect restart`.
- **restart**: Restart the member's HAD. For STATE_FILE and the variables REPLICATION_*, restart
  its replication daemon.
- **`hadelect member`**: The members store this list themselves. Editing the file changes nothing
  until you run `hadelect member apply`.
- **all stopped**: Stop all members, change the value everywhere, and start the members again.
  Members with different values refuse to work together.

If the column *equal* says yes, the variable should have the same value on all members.
`hadelect status` warns if the values differ.

`make docs` generates this page from `hadelect/config/schema.py`, so do not edit the page itself.

| name | default | allowed | change | equal | meaning |
|---|---|---|---|---|---|
"""


def table() -> str:
    return HEAD + "".join(f"{_line(row)}\n" for row in VARIABLES)


def _line(row: Variable) -> str:
    cells = (
        f"`{row.name}`",
        f"`{row.default}`" if row.default else "",
        row.allowed,
        row.change.value.replace("<X>", "`<X>`"),
        "yes" if row.equal else "",
        row.help,
    )
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(table())
