"""The protos are installed, and users can compile them unchanged."""

import tomllib

from tests.support import needs
from tests.support.processes import ROOT, run_captured


@needs.program("protoc").mark
def test_a_stock_protoc_compiles_all_protos(tmp_path):
    protos = [str(path) for path in ROOT.glob("proto/hadelect/v1/*.proto")]
    done = run_captured(["protoc", f"-I{ROOT}/proto", f"--python_out={tmp_path}", *protos])
    assert (done.returncode, done.stderr) == (0, "")


def test_the_wheel_has_the_protos_in_the_directory_that_the_packages_take_over():
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    assert build["targets"]["wheel"]["shared-data"]["proto"] == "share/hadelect/proto"
