"""docs/reference/variables.md, from the schema of the configuration."""

from hadelect.config.schema import VARIABLES, Change, UsedBy, Variable

HEAD = """# Configuration variables

This page lists every variable that you can set in hadelect.conf.
[How hadelect works](../admin/how-it-works.md) explains the words that are used here.
[Files](files.md) explains the syntax of hadelect.conf.

`<X>` stands for the name of the scheduler, which HAD_CONTROLLEE sets.
For example, with `HAD_CONTROLLEE = SLURMCTLD`, the variable `<X>_ARGS` is SLURMCTLD_ARGS.

The column *change* says what a new value needs to take effect.
[Reloading](../admin/configure.md#reloading) has the steps for each entry.

If the column *equal* says yes, the variable should have the same value on all members.
`hadelect status` warns if the values differ.

`make docs` generates this page from `hadelect/config/schema.py`, so do not edit the page itself.
"""
COLUMNS = """| name | default | allowed | change | equal | meaning |
|---|---|---|---|---|---|
"""
# Each heading, by the first variable below it.
HEADINGS = {
    "HAD_LIST": "The pool",
    "HAD_PRESET": "Timing",
    "HAD_SCHEDULER": "The scheduler",
    "<X>_CHECK": "Probes",
    "<X>_START": "A scheduler under another manager",
    "HAD_FENCE_TREE": "Kills and restarts",
    "HAD_PRE_START": "Hooks",
    "HAD_STATE_DIR": "Files and addresses",
    "HAD_TLS_CERT": "TLS",
    "HAD_LOG": "Logs and records",
    "HAD_MONITOR_MAIL_TO": "Mail",
    "HAD_USE_REPLICATION": "Replication",
}


def page() -> str:
    return HEAD + "".join(f"{_heading(row)}{_line(row)}\n" for row in VARIABLES)


def _heading(row: Variable) -> str:
    return f"\n## {HEADINGS[row.name]}\n\n{COLUMNS}" if row.name in HEADINGS else ""


def _change(row: Variable) -> str:
    text = row.change.value.replace("<X>", "`<X>`")
    if row.change is Change.RESTART:
        daemons = {UsedBy.HAD: "HAD", UsedBy.REPLICATION: "the replication daemon"}
        text += f" of {daemons.get(row.used_by, 'both daemons')}"
    if row.steps:
        page, section = row.steps
        text += f", with [these steps](../{page}#{section.lower().replace(' ', '-')})"
    return text


def _line(row: Variable) -> str:
    cells = (
        f"`{row.name}`",
        f"`{row.default}`" if row.default else "",
        row.allowed,
        _change(row),
        "yes" if row.equal else "",
        row.help,
    )
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"
