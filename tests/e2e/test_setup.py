"""`hadelect init` sets up a pool with TLS, and `hadelect certs` maintains its certificates."""

import contextlib
import json
import re
import shutil
import subprocess
import sys

from tests.docs.api_reader import Reader, wait_for_text
from tests.e2e.administrator import run_hadelect, wait_for_status_ok
from tests.e2e.host import CONSOLE_SCRIPT, Host, environment
from tests.e2e.lab import SCHEDULER, START_TIMEOUT, Build, Lab, PoolSpec
from tests.support import needs
from tests.support.waiting import wait_until

EXPIRY = "hadelect_certificate_expiry_timestamp_seconds"


def init(host: Host, *words: object, code: int = 0) -> str:
    host.config = host.home / "etc/hadelect/hadelect.conf"
    (host.config.parent / "config.d").mkdir(parents=True, exist_ok=True)
    (host.config.parent / "config.d/lab.conf").write_text(f"HAD_STATE_DIR = {host.home}/state")
    command = [sys.executable, "-P", "-c", CONSOLE_SCRIPT, "init", "--root", host.home, *words]
    done = subprocess.run(
        [*host.inside(), *map(str, command)],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def carried(first: Host, host: Host) -> str:
    return str(first.config.parent / f"carry/{host.address}.json")


def states(host: Host) -> list[str]:
    rows = json.loads(run_hadelect(host, "certs", "list", "--format", "json"))
    return [row["state"] for row in rows if row["kind"] == "in use"]


def test_a_pool_from_init_renews_certificates_and_grows_while_its_scheduler_runs(
    build: Build,
) -> None:
    lab = build(PoolSpec("majority", hosts=4, servers=1, preset=""))
    (first, second, witness, newcomer), (client,) = lab.hosts, lab.servers
    init(
        first,
        *("--scheduler", f"{sys.executable} -ISE {SCHEDULER} {lab.journal.path} plain"),
        *("--members", f"{first.address},{second.address}", "--witness", witness.address),
        *("--address", "10.77.0.100/24", "--set", "HAD_LEASE_DURATION=10"),
    )
    for host in (second, witness):
        assert "check config: OK" in init(host, "--from", carried(first, host))
    lab.start(first, second, witness)
    lab.wait_for_leader()
    run_hadelect(witness, "drill", "--yes", "--stay", "0")
    before = lab.newest_run()

    run_hadelect(first, "certs", "issue", client.address, "--client")
    init(client, "--from", carried(first, client))
    ends = second.metric(EXPIRY)
    run_hadelect(first, "certs", "renew", "--days", "4000")
    assert states(first) == ["current", "not_installed", "not_installed"]
    for host in (second, witness, client):
        run_hadelect(host, "certs", "install", carried(first, host))
    assert states(first) == ["current"] * 3
    assert all(host.metric(EXPIRY) > ends for host in (first, second, witness))
    assert run_hadelect(client, "leader").strip() == before.member

    run_hadelect(first, "certs", "issue", newcomer.address)
    assert f"hadelect member add {newcomer.name}" in init(
        newcomer, "--from", carried(first, newcomer)
    )
    newcomer.start()
    wait_until(newcomer.status, START_TIMEOUT, newcomer.tail)
    run_hadelect(first, "member", "add", newcomer.name)
    wait_for_status_ok(lab.hosts)
    # Without these files, `certs` can know the newcomer only from the agreed list of members.
    shutil.rmtree(first.config.parent / "tls/issued")
    assert states(first) == ["current"] * 4
    run_hadelect(first, "certs", "renew")
    run_hadelect(newcomer, "certs", "install", carried(first, newcomer))
    assert states(first) == ["current", "not_installed", "not_installed", "current"]
    assert lab.newest_run().pid == before.pid
    lab.assert_no_overlap()


def options(lab: Lab) -> tuple[str, ...]:
    scheduler = f"{sys.executable} -ISE {SCHEDULER} {lab.journal.path} plain"
    members = f"{lab[0].address},{lab[1].address}"
    return ("--scheduler", scheduler, "--members", members, "--set", "HAD_ARBITRATION=none")


@needs.module("grpc_tools").mark
def test_the_api_pages_examples_work_with_the_certificates_of_init(build: Build) -> None:
    lab = build(PoolSpec("none", hosts=2, preset=""))
    first, second = lab.hosts
    with contextlib.closing(Reader(first.home, first.inside())) as reader:
        reader.find_grpcurl()
        init(first, *options(lab))
        init(second, "--from", carried(first, second))
        lab.start(first, second)
        leader = lab.wait_for_leader()
        reader.places = {"cm1:51450": leader.name, "/etc/": f"{first.home}/etc/"}
        transcript, channel = reader.blocks("With TLS")
        reader.follow(transcript)
        for no_certificate in ("-plaintext", "-cacert etc/hadelect/tls/ca.pem"):
            reader.type(f"grpcurl -connect-timeout 3 {no_certificate} {leader.name} list", code=1)
        assert "Control" in reader.type("grpcurl -plaintext unix://$HOME/state/control.sock list")

        generate, program, _ = reader.blocks("Ask and wait in Python")
        reader.type(generate)
        (reader.home / "leader.py").write_text(re.sub("channel = .*\n", channel, program))
        _, output = reader.start("python leader.py")
        wait_for_text(output, f"The leader is {leader.name}\n")
        run_hadelect(leader, "handover")
        wait_for_text(output, f"The new leader is {lab.peers(leader)[0].name}\n")


def test_init_on_both_heads_founds_one_pool(build: Build) -> None:
    """Once the first head node runs, `init` on the second one refuses, and says how to join."""
    lab = build(PoolSpec("none", hosts=2, preset=""))
    first, second = lab.hosts
    for host in lab.hosts:
        init(host, *options(lab))
    lab.start(first)
    wait_until(first.status, START_TIMEOUT, first.tail)
    assert "another authority" in init(second, *options(lab), code=1)
    shutil.rmtree(second.home / "etc")
    assert "hadelect init --from" in init(second, *options(lab), "--force", code=1)
    assert not second.config.exists()
    assert "systemctl stop" not in init(second, "--from", carried(first, second))
    lab.start(second)
    lab.wait_for_leader()
    lab.assert_no_overlap()


def test_init_says_to_stop_the_whole_pool_before_it_gets_tls(build: Build) -> None:
    """A new head node must not switch TLS on alone."""
    lab = build(PoolSpec("none", hosts=2))
    first, second = lab.hosts
    lab.start(first)
    wait_until(first.status, START_TIMEOUT, first.tail)
    by_hand = second.config
    assert "copy hadelect.conf" in init(second, *options(lab), code=1)
    second.config = by_hand
    lab.start(second)
    lab.wait_for_leader()
    for printed in (init(first, *options(lab)), init(second, "--from", carried(first, second))):
        assert re.search(r"^1\. .* runs without TLS.* Stop the whole pool", printed, re.MULTILINE)
        assert "one machine at a time" not in printed
    lab.assert_no_overlap()
