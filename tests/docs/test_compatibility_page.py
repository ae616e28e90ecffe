"""Each format has its current number in compatibility.md, and a sample in tests/formats."""

import re

import pytest

from hadelect.admin.monitor import memory
from hadelect.admin.setup import carried_file
from hadelect.core import record
from hadelect.had import lock_file, replication_client
from hadelect.net import wire
from hadelect.replication.files import catalog
from hadelect.replication.network import wire as replication_wire
from hadelect.replication.store import backup_file, json_files, provenance_file, saved_copies
from hadelect.replication.watching import detached_files
from hadelect.reports.history import history_file
from hadelect.state_dir import activation, drill_results, ledger, unfinished_restore
from hadelect.state_dir import record_codec as member_memory
from hadelect.supervisor import death_notice, previous_run, state_lock
from tests.support.processes import ROOT

SAMPLES = ROOT / "tests/formats"
PAGE = (ROOT / "docs/reference/compatibility.md").read_text()
# The start of the table's row, the number in the code, and the name of the sample. If that name is
# empty, another test checks the sample.
FORMATS = [
    ("`election.record`", member_memory.FORMAT, "election.record"),
    ("`HAD_LOCK_FILE.d/`", lock_file.FORMAT, "lock"),
    ("`tree.json`", getattr(previous_run, "FORMAT", 1), ""),
    ("`replication/`", catalog.FORMAT, "catalog"),
    ("`replication.note`", json_files.FORMAT, "replication.note"),
    ("`replication.shared`", json_files.FORMAT, "replication.shared"),
    ("`replication.open`", detached_files.FORMAT, "replication.open"),
    ("`state.expected`", state_lock.FORMAT, "state.expected"),
    ("`state.restoring`", unfinished_restore.FORMAT, "state.restoring"),
    ("`replication/aside/*/why.json`", saved_copies.FORMAT, "why.json"),
    ("`replication/provenance.json`", provenance_file.FORMAT, "provenance.json"),
    ("`replication.unsaid`", json_files.FORMAT, "replication.unsaid"),
    ("`history`", history_file.FORMAT, "history"),
    ("`history.private`", history_file.FORMAT, "history.private"),
    ("`activation.json`", activation.FORMAT, "activation.json"),
    ("`monitor.json`", memory.FORMAT, "monitor.json"),
    ("`job-ids.json`", ledger.FORMAT, "job-ids.json"),
    ("`drill.json`", drill_results.FORMAT, "drill.json"),
    ("`/etc/hadelect/carry/*.json`", carried_file.FORMAT, "carry"),
    ("`hadelect-backup.json`", backup_file.FORMAT, "backup"),
    ("`flight/`", record.FORMAT, "flight"),
    ("election", wire.PROTOCOL, "election-stream"),
    ("datagrams", death_notice.VERSION, "datagram"),
    ("replication", replication_wire.PROTOCOL, "replication-stream"),
    ("replication", replication_client.PROTOCOL, "replication-stream"),
]


@pytest.mark.parametrize(("name", "number", "sample"), FORMATS, ids=[f[0] for f in FORMATS])
def test_the_current_format_is_on_the_page_and_has_a_sample(
    name: str, number: int, sample: str
) -> None:
    rows = re.findall(rf"^\| {re.escape(name)}[ :][^|]*\| (\d+) \|", PAGE, re.MULTILINE)
    assert rows == [str(number)]
    assert not sample or list(SAMPLES.glob(f"{sample}-{number}*")), f"no sample {sample}-{number}"
