"""Fills the table below each line `<!-- table: NAME -->` with the results of the measurements."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from statistics import mean, median

from tests.bench.kept import SCALE_PARTS, Part

type Parts = Mapping[str, Part]
type Rows = Iterator[Sequence[str]]

PAGES = ("docs/reference/measurements.md", "docs/developer/measuring.md", "README.md")
TABLE = re.compile(r"^<!-- table: (\w+) -->\n\n(?:\|.*\n)+", re.MULTILINE)
LEAST_TRIALS = 5

POWER_CUTS = {
    "negotiator": ("HTCondor's negotiator", "**hadelect**"),
    "no_addresses": ("HTCondor's negotiator", "hadelect, without addresses for the collectors"),
    "condor_had": ("HTCondor's negotiator", "`condor_had`"),
    "schedd": ("HTCondor's schedd", "**hadelect**"),
    "slurmctld": ("Slurm", "**hadelect**"),
    "accounting": ("Slurm with accounting", "**hadelect**"),
    "backup_default": ("Slurm", "backup controller"),
    "backup_short": ("Slurm", "backup controller, SlurmctldTimeout=12"),
    "torque": ("TORQUE", "**hadelect**"),
}
FAULTS = {
    "power cut": "the leader loses power",
    "daemon killed": "the leader's HAD is killed",
    "crash": "the scheduler is killed",
    "frozen": "the scheduler is frozen by SIGSTOP",
    "handover": "`hadelect handover`",
}
# For each part, the rows of the costs. A name in braces stands for that figure's median.
COSTS = {
    "burst": {
        "an idle leader": "{idle leader: CPU} % of a core, {idle leader: memory} MB",
        "an idle standby": "{idle standby: CPU} % of a core, {idle standby: memory} MB",
        "an idle witness": "{idle witness: CPU} % of a core, {idle witness: memory} MB",
        "`hadelect leader`": "{CPU of leader} s of CPU",
        "`hadelect status`": "{CPU of status} s of CPU",
        "a burst: the lag (99th percentile)": "{lag, p99} s at {jobs a second} jobs a second",
        "a burst: the leader's replication daemon": "{leader's CPU} times the CPU of slurmctld",
        "a burst: the standby's replication daemon": "{standby's CPU} times the CPU of slurmctld",
        "a burst: a replication daemon's peak memory": "{peak memory} MB",
    },
    "copies": {
        "the first copy of a file of 1 GiB": (
            "{first copy of 1024 MiB, against rsync} times as long as `rsync -a`"
        ),
        "the first copy of 10,000 jobs": (
            "{10,000 jobs: first copy} s, which is"
            " {10,000 jobs: first copy, against rsync} times as long as `rsync -a`"
        ),
        "a backup of 10,000 jobs": (
            "{10,000 jobs: backup} s, which is"
            " {10,000 jobs: backup, against tar} times as long as `tar`"
        ),
        "a restore of 10,000 jobs": (
            "{10,000 jobs: whole restore} s, which is"
            " {10,000 jobs: whole restore, against cp -a} times as long as `cp -a`"
        ),
        "that restore's time without a scheduler": (
            "{10,000 jobs: no scheduler in a restore} s, which is"
            " {10,000 jobs: no scheduler in a restore, against cp -a} times as long as `cp -a`"
        ),
        "a new line in an HTCondor journal of 200 MB": (
            "{journal of 200 MB: the leader's CPU for a line, against 2 MB} times the leader's CPU"
            " for a line in a journal of 2 MB"
        ),
    },
}
SCALE = {
    "users wait: a plain restart, without hadelect": "{plain restart: wait} s",
    "users wait: the cut-over": "{cut-over: wait} s",
    "users wait: a handover": "{handover: wait} s",
    "users wait: a power cut": "{power cut: wait} s",
    "the standby catches up: the first copy": (
        "{first copy: catch-up} s (rsync: {first copy: rsync} s)"
    ),
    "the standby catches up: after a handover": (
        "{handover: catch-up} s (rsync: {handover: rsync} s)"
    ),
    "the standby catches up: after a reboot": "{reboot: catch-up} s (rsync: {reboot: rsync} s)",
    "the standby catches up: after a power cut": "{power cut: catch-up} s",
    "the lag (99th percentile)": "{lag, p99} s",
    "a replication daemon's peak memory": "{peak memory} MB",
    "the leader sends": "{traffic} kB/s",
}


def filled(page: str, parts: Parts) -> str:
    def table(found: re.Match[str]) -> str:
        head, *rows = TABLES[found[1]](parts)
        lines = (f"| {' | '.join(row)} |\n" for row in (head, ["---"] * len(head), *rows))
        return f"<!-- table: {found[1]} -->\n\n{''.join(lines)}"

    return TABLE.sub(table, page)


def spread(values: Sequence[float], unit: str = "", digits: int = 0) -> str:
    """Return the median, and the whole range in brackets."""
    if len(values) < LEAST_TRIALS:
        raise ValueError(f"the manual needs {LEAST_TRIALS} trials of each fault: {values}")
    middle, least, most = (f"{pick(values):.{digits}f}" for pick in (median, min, max))
    return f"{middle}{unit}" + f" ({least} to {most})" * (least != most)


def _power_cuts(parts: Parts) -> Rows:
    yield "scheduler", "failover by", "longest wait", "jobs lost"
    for name, labels in POWER_CUTS.items():
        figures = parts[name].figures
        lost = spread(figures["power cut: lost"]) if "power cut: lost" in figures else "-"
        yield *labels, spread(figures["power cut: wait"], " s", 1), lost


def _central_managers(parts: Parts) -> Rows:
    columns = {
        "power cut: next negotiator": "the leader loses power: the next negotiator runs after",
        "standby's power cut: wait": "a standby loses power: longest wait",
    }
    yield "failover by", *columns.values()
    for name in ("negotiator", "no_addresses", "condor_had"):
        yield POWER_CUTS[name][1], *(spread(parts[name].figures[one], " s", 1) for one in columns)


def _faults(name: str, parts: Parts) -> Rows:
    figures = parts[name].figures
    has_jobs = "power cut: lost" in figures
    yield "fault", "longest wait", *["jobs lost"] * has_jobs
    for fault, label in FAULTS.items():
        row = [label, spread(figures[f"{fault}: wait"], " s", 1)]
        if has_jobs:
            is_shown = fault == "power cut"
            row += [
                "[see above](#after-a-power-cut)" if is_shown else spread(figures[f"{fault}: lost"])
            ]
        yield row


def _with_figures(text: str, part: Part) -> str:
    def number(name: re.Match[str]) -> str:
        value = median(part.figures[name[1]])
        return f"{value:.{0 if value >= 10 else 1 if value >= 1 else 2}f}"

    return re.sub(r"{(.*?)}", number, text)


def _costs(parts: Parts) -> Rows:
    yield "what", "cost"
    for name, rows in COSTS.items():
        for label, cost in rows.items():
            yield label, _with_figures(cost, parts[name])


def _scale(parts: Parts) -> Rows:
    columns = {f"{jobs:,} jobs": parts[name] for jobs, name in SCALE_PARTS.items() if name in parts}
    yield "what", *columns
    for label, text in SCALE.items():
        yield label, *(_with_figures(text, part) for part in columns.values())


def _keepalived(parts: Parts) -> Rows:
    figures = parts["keepalived"].figures

    def cell(name: str) -> str:
        return spread(figures[name], " ms") + ", **two**" * any(figures[f"{name}: overlap"])

    cells = [name.split(": ") for name in figures if name.endswith(": overlap")]
    blows = dict.fromkeys(blow for _, blow, _ in cells)
    yield "system", *blows
    for system in dict.fromkeys(system for system, _, _ in cells):
        yield system, *(cell(f"{system}: {blow}") for blow in blows)


def _runs(parts: Parts) -> Rows:
    yield "part", "program", "release of hadelect", "hardware", "cores busy"
    for part in parts.values():
        busy = f"{mean(part.figures['busy']):.0f} %"
        yield f"`{part.name}`", part.program, part.release, part.hardware, busy


TABLES: dict[str, Callable[[Parts], Rows]] = {
    "power_cuts": _power_cuts,
    "central_managers": _central_managers,
    **{name: partial(_faults, name) for name in ("negotiator", "schedd", "slurmctld")},
    "costs": _costs,
    "scale": _scale,
    "keepalived": _keepalived,
    "runs": _runs,
}
