"""`hadelect certs` beside a member that runs. tests/e2e/test_setup.py has a whole pool."""

import asyncio
import json
import shutil
import socket
from pathlib import Path

import pytest

from hadelect.admin.setup import census, in_use
from hadelect.admin.setup.carried_file import read_carried_file
from hadelect.admin.setup.certificates import certificates_in, names_of
from hadelect.config.errors import ConfigError
from hadelect.pb.control_pb2 import StatusReply
from tests.admin.setup.conftest import MEMBERS, NO_ARBITER, PROGRAM, MachineWithMember, SetupMachine
from tests.support.certificates import certify


@pytest.fixture
async def member(head: MachineWithMember) -> MachineWithMember:
    await head.init()
    await head.start()
    return head


async def certs(head: MachineWithMember, *words: object, code: int = 0) -> str:
    return (await asyncio.to_thread(head.machine.certs, *words, code=code)).output


async def rows(member: MachineWithMember, code: int = 0) -> dict[str, dict]:
    listed = json.loads(await certs(member, "list", "--format", "json", code=code))
    assert all(row.keys() >= {"kind", "names", "ends", "days_left", "file"} for row in listed)
    return {row["daemon"]: row for row in listed if row["kind"] == "in use"}


@pytest.fixture(autouse=True)
def state_directory_of_the_file(machine: SetupMachine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("_HADELECT_HAD_STATE_DIR")


@pytest.mark.ci
async def test_a_member_that_does_not_answer_is_unknown(member: MachineWithMember):
    found = await rows(member)
    assert found[member.me.name]["state"] == "current"
    silent = found["10.77.0.2:51450"]
    assert (silent["state"], silent["ends"], silent["days_left"]) == ("unknown", None, None)
    assert "unknown" in await certs(member, "list")


@pytest.mark.ci
async def test_list_shows_the_certificate_in_use_and_not_the_one_in_the_files(
    member: MachineWithMember,
):
    await certs(member, "renew", "--days", 5)
    await certs(member, "issue", member.me.host)
    row = (await rows(member, code=1))[member.me.name]
    assert (row["state"], row["days_left"]) == ("not_installed", 4)
    file = member.machine.etc / "carry/127.0.0.1.json"
    identity = read_carried_file(file).identity
    member.config.tls.cert.write_bytes(identity.cert)
    member.config.tls.key.write_bytes(identity.key)
    assert (await rows(member, code=1))[member.me.name]["state"] == "not_loaded"
    await certs(member, "install", file)
    assert (await rows(member))[member.me.name]["state"] == "current"


async def test_a_certificate_of_another_authority_is_listed_as_foreign(
    head: MachineWithMember, tmp_path: Path
):
    await head.init()
    await head.start(tls=certify(tmp_path, "IP:127.0.0.1", days=100))
    assert (await rows(head))[head.me.name]["state"] == "foreign"


@pytest.mark.ci
async def test_a_refused_reload_leaves_both_certificates_working(member: MachineWithMember):
    """The command still names the files for the other machines."""

    def mistake():
        raise ConfigError(["a typo"])

    member.running.file = mistake
    printed = await certs(member, "renew", code=1)
    assert "a typo" in printed
    assert "10.77.0.2.json" in printed
    assert (await rows(member))[member.me.name]["state"] == "not_loaded"
    await member.running.vanish()
    await member.start()
    assert (await rows(member))[member.me.name]["state"] == "current"


def test_a_member_whose_port_is_open_but_silent_is_unknown(
    machine: SetupMachine, reachable, monkeypatch, tmp_path
):
    monkeypatch.setattr(in_use, "SECONDS", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        members = ("--members", f"127.0.0.1:{port},10.77.0.2", *NO_ARBITER)
        machine.init(*PROGRAM, *members, "--set", f"HAD_STATE_DIR={tmp_path}")
        reachable.add(("127.0.0.1", port))
        listed = json.loads(machine.certs("list", "--format", "json").stdout)
    assert [row["state"] for row in listed if row["daemon"]] == ["unknown"] * 2


# -- what only the running members know ----------------------------------------------------------


@pytest.fixture
def reply(machine: SetupMachine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> StatusReply:
    """The status that the member on this machine gives."""
    machine.init(*PROGRAM, *MEMBERS, *NO_ARBITER, "--set", f"HAD_STATE_DIR={tmp_path}")
    shutil.rmtree(machine.etc / "carry")
    status = StatusReply(answered_by="127.0.0.1:51450")

    async def answer(*_: object) -> StatusReply:
        return status

    monkeypatch.setattr(census, "ask_here", answer)
    return status


def test_renew_includes_the_members_of_the_agreed_list(machine: SetupMachine, reply: StatusReply):
    reply.agreed.now.members.extend(["127.0.0.1:51450", "10.77.0.4:51450"])
    reply.agreed.now.witnesses.append("[fd77::5]:51450")
    assert "is not listed as a member" not in machine.certs("renew").stdout
    carried = (
        read_carried_file(path).identity.cert for path in sorted(machine.etc.glob("carry/*"))
    )
    names = [names_of(certificates_in(cert)[0]) for cert in carried]
    assert names == [["10.77.0.2"], ["10.77.0.4"], ["fd77::5"]]
    assert "is a member" in machine.certs("issue", "10.77.0.4", "--client", code=1).stderr
