"""Which nodes are undrained after a loss. The stand-ins print what Slurm's tools print."""

import pytest

from hadelect.schedulers.service import Loss
from tests.schedulers.slurm_head_node import SlurmHeadNode

LOST_AT = 1_800_000_000
FALSE_DRAIN = f"Duplicate jobid [slurm@{LOST_AT + 20}]"


def node(name, state="IDLE+DRAIN", reason=FALSE_DRAIN):
    return (
        f"NodeName={name} Arch=x86_64 CoresPerSocket=1  CPUAlloc=0 State={state} ThreadsPerCore=1"
        f" CurrentWatts=0 AveWatts=0 {reason and f'Reason={reason}'}\n"
    )


@pytest.fixture
def head(tmp_path):
    head = SlurmHeadNode(tmp_path / "head")
    head.install_tool(
        "scontrol",
        f"""cd {head.home}; case $1 in
        --local) cat nodes; ! test -e later || mv later nodes;;
        update) echo "$2 $3" >> typed;;
        *) exit 1;; esac""",
    )
    head.install_tool("squeue", 'test "$1" = --local')
    head.write("typed", "")
    return head


def clean_up(head, *nodes):
    """Return the updates that `scontrol` has received, and the text of what has failed."""
    head.write("nodes", "".join(nodes))
    left = head.service.clean_up(LOST_AT)
    return (head.home / "typed").read_text(), left


def steps(head):
    return head.service.survey(Loss(LOST_AT, 5, 9)).commands


def test_only_the_drains_of_the_loss_are_undone(head):
    others = (
        node("busy", "MIXED", ""),
        node("broken", reason=f"bad DIMM [root@{LOST_AT}]"),
        node("noted", reason=f"Duplicate jobid, ask Ann [root@{LOST_AT}]"),
        node("old", reason="Duplicate jobid [slurm@1700000000]"),
    )
    assert clean_up(head, *others) == ("", "")
    assert clean_up(head, node("n1"), *others) == ("NodeName=n1 State=UNDRAIN\n", "")


def test_a_node_stays_drained_until_the_script_of_each_of_its_jobs_runs(head):
    jobs = "7 1 runs\n8 1 starts\n9 1 starts\n10 0 srun\n11 1 elsewhere"
    head.install_tool("squeue", f"echo '{jobs}'")
    head.install_tool("sstat", "echo $4 | grep -o '[78].batch'")
    typed, left = clean_up(
        head, *(node(name, "MIXED+DRAIN") for name in ("runs", "starts", "srun"))
    )
    assert typed == "NodeName=runs,srun State=UNDRAIN\n"
    (line,) = steps(head)
    assert not left
    assert line.startswith("# Do not undrain starts yet")


def test_a_drain_long_after_the_loss_is_only_reported(head):
    typed, left = clean_up(head, node("n1", reason=f"Duplicate jobid [slurm@{LOST_AT + 2000}]"))
    assert not typed
    (line,) = steps(head)
    assert not left
    assert "-n n1 " in line
    assert "State=UNDRAIN" in line


def test_a_reason_that_changes_meanwhile_is_respected(head):
    head.write("later", node("n1", reason=f"NHC: bad DIMM [root@{LOST_AT}]"))
    assert clean_up(head, node("n1")) == ("", "")


def test_nothing_is_undrained_if_the_jobs_cannot_be_listed(head):
    head.install_tool("squeue", "echo 'timed out' >&2; exit 1")
    typed, left = clean_up(head, node("n1"))
    assert (typed, "timed out" in left) == ("", True)


def test_one_node_among_ten_thousand_is_found(head):
    busy = (node(f"n{number}", "ALLOCATED", "") for number in range(10_000))
    assert clean_up(head, *busy, node("last")) == ("NodeName=last State=UNDRAIN\n", "")
