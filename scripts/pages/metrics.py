"""docs/reference/metrics.md, from the daemons' metrics and the alert rules."""

import re
from pathlib import Path

from hadelect.had.telemetry.metrics import Metrics
from hadelect.replication.metrics import Metrics as ReplicationMetrics
from tests.interface.declared import families

RULES = Path(__file__).parents[2] / "deploy/prometheus/hadelect.rules.yml"
ALERT = re.compile(
    r"(?P<comment>(?:^ {6}# .*\n)+) {6}- alert: (?P<name>\w+)\n(?P<rule>(?: {8}.*\n)+)",
    re.MULTILINE,
)

PAGE = """\
# Metrics and alerts

This page lists the metrics that hadelect exports for Prometheus, and the alerts that come with
hadelect. [Monitoring](../admin/monitor.md#prometheus) says how to set them up.

<!-- `make docs` generates this page from the metrics' help texts, from the alert rules, and from
scripts/pages/metrics.py. -->

## HAD

In the names of metrics, `controllee` means the scheduler, `replica` means a copy of the state, and
`aside` means a saved copy. A `peer` is any other member, and the label `peer` has its entry in
HAD_LIST or HAD_WITNESS_LIST. A `timestamp` is a Unix time.

[The glossary](glossary.md#causes-in-the-history) explains the label `cause` of elections and
changes of role. [The JSON of `status`](api.md#status) explains `severity` and `effect`.

| metric | type | meaning |
|---|---|---|
{had}

### Peers

Most of these metrics show what the peer last said about itself. Those are 0 while
`hadelect_peer_up` is 0.

| metric | type | meaning |
|---|---|---|
{peers}

### Replicated state

A peer's metrics are `NaN` while this member has no report of the peer's copy. The member's own lag
is `NaN` while it reports a problem and no version. A lag of a year or more means that a copy's age
is not known. If the pool does not replicate its state, the metrics with the label `peer` are
missing, and the others are 0.

| metric | type | meaning |
|---|---|---|
{replicas}

## Replication daemon

The replication daemon serves its own metrics if you set
[REPLICATION_HTTP_ADDRESS](api.md#the-replication-daemon).

| metric | type | meaning |
|---|---|---|
{replication}

It also has these metrics of HAD, with the same meaning: {both}.

## Alerts

The file `hadelect.rules.yml` defines these alerts. The last column says how long the
condition must last before the alert fires.

| alert | severity | condition | after |
|---|---|---|---|
{alerts}

If all members are down, only `HadelectBlind` can fire. `HadelectTwoLeaders`, `HadelectStopFailed`
and `HadelectForeignScheduler` may mean that the state is in danger, even while users are served.

### During maintenance

A drain or a pause raises no warning in its first hour. A drained head node raises no alert for
being off, busy or not ready.

Other faults still raise their alerts, such as a lost witness, or a foreign scheduler on the drained
head node. If you stop the scheduler during a pause, `HadelectUsersNotServed` and
`HadelectControlleeDown` fire.

### After a member is removed

The other members stop exporting the series of a removed member at once. If the daemons still run
on that machine, they export only `hadelect_build_info`, unless a scheduler there cannot be killed.
The same is true for a machine that has not been added yet.

Take the machine out of `prometheus.yml`, too. If it cannot reach the pool, it does not learn of its
removal, and still raises alerts.
"""


def page() -> str:
    had, replication = _rows(Metrics()), _rows(ReplicationMetrics())
    replicas = {name for name in had if "_replica_" in name}
    peers = {name for name in had if "{peer}" in name} - replicas

    def table(rows: dict[str, str], names: set[str]) -> str:
        return "\n".join(rows[name] for name in sorted(names))

    return PAGE.format(
        had=table(had, had.keys() - peers - replicas),
        peers=table(had, peers),
        replicas=table(had, replicas),
        replication=table(replication, replication.keys() - had.keys()),
        both=", ".join(f"`{name}`" for name in sorted(replication.keys() & had.keys())),
        alerts="\n".join(map(_alert_row, ALERT.finditer(RULES.read_text()))),
    )


def _rows(metrics: Metrics | ReplicationMetrics) -> dict[str, str]:
    """Return the row of each metric, by its name with its labels."""
    rows = {}
    for family in families(metrics):
        labels = ",".join(label for label in family.samples[0].labels if label != "le")
        name = family.name + "_total" * (family.type == "counter") + (labels and f"{{{labels}}}")
        rows[name] = f"| `{name}` | {family.type} | {family.documentation} |"
    return rows


def _alert_row(alert: re.Match[str]) -> str:
    condition = " ".join(line.lstrip(" #") for line in alert["comment"].splitlines())
    (severity,) = re.findall(r"labels: \{severity: (\w+)\}", alert["rule"])
    wait = re.search(r"^ +for: (\d+)(\w+)$", alert["rule"], re.MULTILINE)
    after = f"{wait[1]} {'min' if wait[2] == 'm' else wait[2]}" if wait else "at once"
    return f"| `{alert['name']}` | {severity} | {condition} | {after} |"
