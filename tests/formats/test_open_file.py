"""After an upgrade, `replication.open` is still valid while the same scheduler process runs."""

import json
from pathlib import Path

from hadelect.replication.watching.detached_files import FILE, FormerPath, OriginsFile
from hadelect.replication.watching.scheduler_processes import SchedulerRun
from hadelect.supervisor.linux import boot_id

SAMPLE = json.loads(Path(__file__).with_name("replication.open-1").read_text())
RUN, ROOTS = SchedulerRun(4711, 12345), [Path("/var/spool/state")]


def test_the_file_is_valid_only_for_its_boot_and_its_scheduler_process(tmp_path: Path) -> None:
    (tmp_path / FILE).write_text(json.dumps(SAMPLE))
    assert OriginsFile(tmp_path, RUN, ROOTS).read() == {}
    (tmp_path / FILE).write_text(json.dumps({**SAMPLE, "boot": boot_id()}))
    origins = OriginsFile(tmp_path, RUN, ROOTS).read()
    assert origins["fd/7", (65024, 12)] == FormerPath(0, "journal", 1798376400.0)
    assert OriginsFile(tmp_path, SchedulerRun(4711, 99999), ROOTS).read() == {}
