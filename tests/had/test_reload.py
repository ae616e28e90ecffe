"""What a running member applies at a reload, and what it refuses. No reload moves the scheduler."""

import asyncio
import gzip
import json
import os
import pwd
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from hadelect.config.errors import ConfigError
from hadelect.config.load import load
from hadelect.config.model import ActionSpec, CheckSpec, Config, LogSpec
from hadelect.config.schema import VARIABLES
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind, Role
from hadelect.had.control import commands
from hadelect.pb.control_pb2 import ReloadRequest, RestartRequest, StatusRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from hadelect.reports.status.status_json import status_dict
from hadelect.startup import reload as reload_module
from hadelect.startup import supervisor_settings
from tests.had.members import (
    LONG_LEASE,
    RunningMember,
    config_of,
    free_addresses,
    http_get,
    pool_of,
    unix_channel,
    wait_for_stable_leader,
)
from tests.had.reloading import request_reload, with_texts
from tests.net.bad_certificates import each_bad_certificate
from tests.support.certificates import certify
from tests.support.waiting import async_wait_until


def leadership(running: RunningMember) -> tuple[Any, ...]:
    state = running.member.driver.state
    return state.role, state.term, state.leader, running.supervisor.running


def reload_failed_metric(running: RunningMember) -> float:
    return running.gauge("config_reload_failed")


def with_longer_lease(config: Config) -> Config:
    texts = {"HAD_HEARTBEAT_INTERVAL": "0.2", "HAD_LEASE_DURATION": "120"}
    return replace(with_texts(config, **texts), heartbeat=0.2, lease=120, digest="f00d")


@pytest.mark.full
async def test_new_timings_are_applied_and_nothing_moves(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 3, with_texts) as pool:
        leader = await wait_for_stable_leader(pool)
        before = [leadership(running) for running in pool]
        for running in pool:
            running.file = lambda c=running.config: with_longer_lease(c)  # type: ignore[misc]
            reply = await request_reload(running)
            assert reply.ok
            heartbeat, lease = sorted(reply.variables, key=lambda variable: variable.name)
            assert (heartbeat.name, heartbeat.new) == ("HAD_HEARTBEAT_INTERVAL", "0.2")
            assert heartbeat.outcome == "applied"
            assert (lease.name, lease.new) == ("HAD_LEASE_DURATION", "120")
            assert lease.outcome in {"applied", "proposed"}, "proposed: all have yet to agree"
            assert running.member.driver.own.lease_ms == 120_000
            assert running.supervisor.adjusted is not None
        await async_wait_until(lambda: all(r.member.driver.rules.lease_ms == 120_000 for r in pool))
        assert [leadership(running) for running in pool] == before
        peer = leader.member.rules.peers[0]
        await async_wait_until(lambda: leader.member.peers.link(peer).config_digest == "f00d")
        assert leader.member.status().members[0].config_digest == "f00d"
        heard = leader.supervisor.extends
        await async_wait_until(lambda: leader.supervisor.extends > heard + 5)
        history = leader.config.state_dir / "history"
        await async_wait_until(lambda: "HAD_LEASE_DURATION: unset -> 120, " in history.read_text())
        await asyncio.sleep(1.5)
        assert [leadership(running) for running in pool] == before


@pytest.mark.ci
async def test_a_broken_file_is_reported_and_the_old_configuration_stays(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        before = leadership(running)

        def broken() -> Config:
            raise ConfigError(["a.conf:7: no", "a.conf:9: neither"], [])

        running.file = broken
        reply = await request_reload(running)
        assert not reply.ok
        assert [problem.split(" (")[0] for problem in reply.problems] == [
            "a.conf:7: no",
            "a.conf:9: neither",
        ]
        assert reload_failed_metric(running) == 1
        assert (
            "the old configuration stays in use: a.conf:7: no"
            in running.member.status().warnings[0]
        )
        log = running.config.log.path
        assert log is not None
        await async_wait_until(lambda: "warning: LEADER" in log.read_text())
        assert "the old configuration stays in use: a.conf:7: no" in log.read_text()
        running.file = lambda: running.config
        assert (await request_reload(running)).ok
        assert reload_failed_metric(running) == 0
        assert not running.member.status().warnings
        assert leadership(running) == before


@pytest.mark.ci
@pytest.mark.parametrize(
    "change",
    [
        lambda c: replace(with_texts(c, HAD_ARBITRATION="none"), arbitration="none"),
        lambda c: replace(with_texts(c, HAD_POOL="other"), pool="other"),
        lambda c: replace(
            with_texts(c, HAD_CONTROLLEE="SCHEDD"), controllee=replace(c.controllee, name="SCHEDD")
        ),
    ],
)
async def test_what_must_be_equal_is_refused_as_a_whole(
    tmp_path: Path, change: Callable[[Config], Config]
) -> None:
    """If the file changes the mode, pool or scheduler, its new lease is not applied either."""
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        running.file = lambda: replace(change(running.config), lease=9.0)
        reply = await request_reload(running)
        assert not reply.ok
        assert "undo the change" in reply.problems[0]
        assert running.member.driver.rules.lease_ms == 1000 * LONG_LEASE


@pytest.mark.ci
async def test_a_reload_is_refused_if_no_thread_can_be_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])

        def start(_: threading.Thread) -> None:
            raise RuntimeError("can't start new thread")

        with monkeypatch.context() as patched:
            patched.setattr(threading.Thread, "start", start)
            outcome = await running.member._reloads.reload("ann")
        assert outcome.operator == "ann"
        assert outcome.problems == (
            "can't start new thread: there are too many processes; ask again later",
        )


@pytest.mark.ci
async def test_a_new_had_list_causes_a_warning_and_changes_no_members(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        members = (*running.config.members, *free_addresses(1))
        text = " ".join(member.name for member in members)
        running.file = lambda: replace(with_texts(running.config, HAD_LIST=text), members=members)
        reply = await request_reload(running)
        assert reply.ok
        assert reply.variables[0].outcome == "kept"
        assert any("hadelect member apply" in words for words in running.member.status().warnings)
        assert len(running.member.driver.rules.voters) == 1


@pytest.mark.ci
async def test_a_had_list_that_equals_the_agreed_list_causes_no_warning(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        running.file = lambda: with_texts(running.config, HAD_LIST="as the pool agreed")
        assert (await request_reload(running)).variables[0].outcome == "applied"
        assert not (await request_reload(running)).variables
        assert not running.member.status().warnings


@pytest.mark.ci
async def test_a_new_program_causes_a_warning_until_the_scheduler_is_restarted(
    tmp_path: Path,
) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        changed = replace(running.config.controllee, argv=("/bin/false",), stop_timeout=7.0)
        texts = {"NEGOTIATOR": "/bin/false", "NEGOTIATOR_STOP_TIMEOUT": "7"}
        running.file = lambda: replace(with_texts(running.config, **texts), controllee=changed)
        reply = await request_reload(running)
        assert [v.outcome for v in reply.variables] == ["needs a restart", "applied"]
        told, program = running.supervisor.adjusted, running.supervisor.program
        assert told is not None
        assert told.controllee.stop_timeout == 7.0
        defaults = [["_CONDOR_SEC_USE_FAMILY_SESSION", "False"]]
        assert program == {
            "argv": ["/bin/false"],
            "environment": [],
            "defaults": defaults,
            "user": None,
        }
        assert any("needs a restart" in words for words in running.member.status().warnings)
        async with unix_channel(running) as channel:
            answer = await ControlStub(channel).Restart(RestartRequest())
        assert answer.ok, answer.text
        assert not any("needs a restart" in words for words in running.member.status().warnings)


@pytest.mark.ci
async def test_a_reload_and_a_restart_look_up_the_users_groups_again(tmp_path, monkeypatch):
    user = pwd.getpwuid(os.geteuid()).pw_name
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        changed = replace(running.config.controllee, user=user)
        file = replace(with_texts(running.config, NEGOTIATOR_USER=user), controllee=changed)
        running.file = lambda: file
        await request_reload(running)
        monkeypatch.setattr(supervisor_settings, "groups_of", lambda _: [950])
        await request_reload(running)
        assert running.supervisor.program["user"]["groups"] == [950]
        monkeypatch.setattr(supervisor_settings, "groups_of", lambda _: [951])
        async with unix_channel(running) as channel:
            assert (await ControlStub(channel).Restart(RestartRequest(force=True))).ok
        assert running.supervisor.program["user"]["groups"] == [951]


@pytest.mark.ci
async def test_an_unknown_user_for_the_scheduler_is_refused(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        changed = replace(running.config.controllee, user="nobody-of-that-name")
        text = {"NEGOTIATOR_USER": "nobody-of-that-name"}
        running.file = lambda: replace(with_texts(running.config, **text), controllee=changed)
        reply = await request_reload(running)
        assert "no such user on this host" in "".join(reply.problems)
        assert running.supervisor.adjusted is None


@pytest.mark.ci
async def test_a_new_hook_and_a_new_probe_are_applied_without_a_move(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        before, patience = leadership(running), running.member.in_force.command_timeout()
        hook = ActionSpec("HAD_PRE_STOP", ("/bin/true",), 20.0)
        probe = ActionSpec("NEGOTIATOR_CHECK", ("/bin/true",), 2.0)
        actions = (("HAD_PRE_STOP", hook), ("CHECK", probe))
        texts = {"HAD_PRE_STOP": "/bin/true", "HAD_HOOK_TIMEOUT": "20",
                 "NEGOTIATOR_CHECK": "/bin/true", "NEGOTIATOR_CHECK_INTERVAL": "0.2",
                 "NEGOTIATOR_STATUS_INTERVAL": "9"}  # fmt: skip
        running.file = lambda: replace(
            with_texts(running.config, **texts), actions=actions, check=CheckSpec(0.2, 5)
        )
        reply = await request_reload(running)
        assert {v.name: v.outcome for v in reply.variables} == {
            **dict.fromkeys(texts, "applied"),
            "NEGOTIATOR_STATUS_INTERVAL": "needs a restart",
        }
        rules = running.member.driver.rules
        assert (rules.actions, rules.check_failures) == (
            (ActionKind.PRE_STOP, ActionKind.CHECK),
            5,
        )
        assert running.supervisor.adjusted is not None
        assert running.supervisor.adjusted.actions == actions
        assert running.member.in_force.command_timeout() == patience + 3 * 20.0
        await async_wait_until(lambda: running.member.driver.state.check.passed)
        own = status_dict(running.member.status())["members"][0]["controllee"]
        assert own["check"] == {"state": "passing", "failures": 0, "because": ""}
        assert leadership(running) == before


@pytest.mark.full
@pytest.mark.parametrize("form", ["text", "json"])
async def test_no_output_or_file_shows_a_password_from_a_reload(tmp_path: Path, form: str) -> None:
    file = tmp_path / "hadelect.conf"

    def logged(config: Config) -> Config:
        return replace(with_texts(config), log=replace(config.log, json=form == "json", debug=True))

    async with pool_of(tmp_path, 1, logged) as (running,):
        await wait_for_stable_leader([running])
        secret = {
            "NEGOTIATOR_ENVIRONMENT": "PASSWORD=hunter2",
            "NEGOTIATOR_ARGS": "--password hunter2",
            "HAD_PRE_STOP": "/bin/true hunter2",
        }
        running.file = lambda: with_texts(running.config, **secret)
        reply = await request_reload(running)
        assert {(v.name, v.old, v.new) for v in reply.variables} == {
            (name, "(changed)", "(changed)") for name in secret
        }
        told = [str(reply), str(status_dict(running.member.status())), await pages(running)]
        assert "NEGOTIATOR_ARGS: (changed), needs a restart" in told[1]
        file.write_text("HAD_PRE_START = hunter2\nNEGOTIATOR_ENVIRONMENT = hunter2\n")
        running.file = lambda: load(file, (), {})
        reply = await request_reload(running)
        assert not reply.ok
        told += [str(reply), str(status_dict(running.member.status())), await pages(running)]
        assert "NEGOTIATOR_ENVIRONMENT: entry 1 is not NAME=value" in told[-1]
    files = [path for path in running.config.state_dir.rglob("*") if path.is_file()]
    assert {"log", "history", "00000001.jsonl.gz"} <= {path.name for path in files}
    for path in files:
        content = path.read_bytes()
        told.append((gzip.decompress(content) if path.suffix == ".gz" else content).decode("latin"))
    assert "hunter2" not in "".join(told)


async def pages(running: RunningMember) -> str:
    """Return the pages that anybody can read by HTTP."""
    return "".join(
        [(await http_get(running, path))[1] for path in ("/status.json", "/", "/metrics")]
    )


@pytest.mark.ci
async def test_the_history_names_who_asked_for_each_reload(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        await request_reload(running)
        running.file = lambda: replace(with_texts(running.config, HAD_POOL="other"), pool="other")
        assert not (await request_reload(running)).ok
        running.member.reload("mal\nlory")
        history = running.config.state_dir / "history"

        def told() -> list[dict[str, str]]:
            lines = [json.loads(line) for line in history.read_text().splitlines()]
            return [line for line in lines if line["because"].startswith("reload")]

        await async_wait_until(lambda: len(told()) == 3)
        assert [line["operator"] for line in told()] == ["alice", "alice", "mal\\nlory"]
        taken, refused, odd = (line["because"] for line in told())
        assert taken == "reload: nothing has changed (alice)"
        assert refused.startswith("reload refused")
        assert refused.endswith("(alice)")
        assert odd.endswith("(mal\\nlory)")


@pytest.mark.ci
async def test_a_reload_reopens_the_log_and_applies_its_new_settings(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        path = running.config.log.path
        assert path is not None
        path.rename(path.with_suffix(".1"))
        await request_reload(running)
        await async_wait_until(lambda: path.exists() and "nothing has changed" in path.read_text())
        running.member.log.debug("no detail")
        other = LogSpec(path=tmp_path / "new" / "other", json=True, debug=True)
        running.file = lambda: replace(running.config, log=other)
        await request_reload(running)
        assert other.path is not None
        running.member.log.debug("a detail")
        await async_wait_until(
            lambda: other.path is not None and "a detail" in other.path.read_text()
        )
        assert '"message"' in other.path.read_text()
        running.file = lambda: replace(running.config, log=replace(other, debug=False))
        await request_reload(running)
        running.member.log.debug("another detail")
        running.member.log.info("the end")
        await async_wait_until(
            lambda: other.path is not None and "the end" in other.path.read_text()
        )
        assert "another detail" not in other.path.read_text()
        running.file = lambda: replace(running.config, log=LogSpec(path=path / "log"))
        reply = await request_reload(running)
        assert not reply.ok
        assert "HAD_LOG" in reply.problems[0]


@pytest.mark.full
async def test_a_hanging_file_is_reported_while_the_leader_extends_its_lease(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reload_module, "PATIENCE_SECONDS", 0.3)
    released = threading.Event()

    async with pool_of(tmp_path, 3, with_texts) as pool:
        leader = await wait_for_stable_leader(pool)
        before = leadership(leader)

        def hangs() -> Config:
            released.wait(20)
            return with_longer_lease(leader.config)

        leader.file = hangs
        call = asyncio.create_task(request_reload(leader))
        await async_wait_until(lambda: reload_failed_metric(leader) == 1)
        heard = leader.supervisor.extends
        await async_wait_until(lambda: leader.supervisor.extends > heard + 10)
        released.set()
        assert (await call).ok
        assert (reload_failed_metric(leader), leadership(leader)) == (0, before)


@pytest.mark.ci
async def test_a_hundred_requests_read_the_file_at_most_three_times(tmp_path: Path) -> None:
    """All requests that arrive during one reload share the next reload."""
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        reads: list[float] = []

        def read() -> Config:
            reads.append(time.monotonic())
            return running.config

        running.file = read
        for _ in range(100):
            running.member.reload("SIGHUP")
        assert (await request_reload(running)).ok
        await asyncio.sleep(0.3)
        assert len(reads) <= 3


@pytest.mark.ci
async def test_a_bug_in_the_loader_does_not_end_the_daemon(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])

        def bug() -> Config:
            raise RecursionError("deep")

        running.file = bug
        reply = await request_reload(running)
        assert "internal error" in reply.problems[0]
        assert running.role is Role.LEADER


@pytest.mark.ci
async def test_a_reload_over_tcp_is_denied(tmp_path: Path) -> None:
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        async with grpc.aio.insecure_channel(running.name) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await ControlStub(channel).Reload(ReloadRequest(), timeout=3)
        assert refused.value.code() is grpc.StatusCode.PERMISSION_DENIED


# --- certificates ---


@pytest.mark.full
async def test_a_new_certificate_is_used_for_new_connections(tmp_path: Path) -> None:
    """Existing streams go on, even if the new certificate is from another authority."""
    old_home, new_home = tmp_path / "old", tmp_path / "new"
    old_home.mkdir()
    new_home.mkdir()
    old, new = certify(old_home, "IP:127.0.0.1"), certify(new_home, "IP:127.0.0.1")
    both = old.ca.read_bytes() + new.ca.read_bytes()

    def tls(config: Config) -> Config:
        return replace(with_texts(config), tls=old)

    async with pool_of(tmp_path, 2, tls) as pool:
        leader = await wait_for_stable_leader(pool)
        before = [leadership(running) for running in pool]
        peer = leader.member.rules.peers[0]
        session = leader.member.peers.link(peer).session
        for path, content in ((old.ca, both), (old.cert, new.cert.read_bytes()),
                              (old.key, new.key.read_bytes())):  # fmt: skip
            path.write_bytes(content)
        for running in pool:
            reply = await request_reload(running)
            assert reply.ok, reply.problems
        assert leader.member.peers.link(peer).session is session
        client = grpc.ssl_channel_credentials(
            new.ca.read_bytes(), new.key.read_bytes(), new.cert.read_bytes()
        )
        async with grpc.aio.secure_channel(leader.name, client) as channel:
            await ControlStub(channel).Status(StatusRequest(), timeout=5)
        assert session is not None
        session.end("so that it is made anew")
        await async_wait_until(
            lambda: leader.member.peers.link(peer).session not in (None, session)
        )
        assert [leadership(running) for running in pool] == before


@pytest.mark.full
@each_bad_certificate
async def test_a_bad_certificate_is_refused_and_the_old_one_stays(
    tmp_path: Path, spoil: Callable[..., Any], words: str
) -> None:
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool_of(tmp_path, 1, lambda c: replace(with_texts(c), tls=tls)) as (running,):
        await wait_for_stable_leader([running])
        before = leadership(running)
        ends = running.gauge("certificate_expiry_timestamp_seconds")
        assert ends > time.time() + 3600
        good = [path.read_bytes() for path in (tls.ca, tls.key, tls.cert)]
        spoiled = await asyncio.to_thread(spoil, tls, tmp_path)
        running.file = lambda: replace(running.config, tls=spoiled)
        reply = await request_reload(running)
        assert not reply.ok
        assert words in reply.problems[0]
        assert (reload_failed_metric(running), leadership(running)) == (1, before)
        client = grpc.ssl_channel_credentials(*good)
        async with grpc.aio.secure_channel(running.name, client) as channel:
            await ControlStub(channel).Status(StatusRequest(), timeout=5)


@pytest.mark.ci
async def test_a_reload_cannot_switch_tls_on(tmp_path: Path) -> None:
    """The first member with TLS could not talk to any other member, and might lead alone."""
    tls = certify(tmp_path, "IP:127.0.0.1")
    async with pool_of(tmp_path, 1, with_texts) as (running,):
        await wait_for_stable_leader([running])
        text = {"HAD_TLS_CERT": str(tls.cert)}
        running.file = lambda: replace(with_texts(running.config, **text), tls=tls)
        reply = await request_reload(running)
        assert not reply.ok
        assert "HAD_TLS_CERT" in reply.problems[0]
        assert "stop the daemons of all members" in reply.problems[0]
        async with grpc.aio.insecure_channel(running.name) as channel:
            await ControlStub(channel).Status(StatusRequest(), timeout=5)


def test_the_scheduler_module_stays_until_a_restart(tmp_path: Path) -> None:
    me = free_addresses(1)
    without = with_texts(config_of(me[0], me, tmp_path))
    assert reload_module.reloaded(replace(without, scheduler="slurm"), without).scheduler == "slurm"


def test_the_helper_with_texts_covers_every_variable(tmp_path: Path) -> None:
    me = free_addresses(1)
    assert len(with_texts(config_of(me[0], me, tmp_path)).values) == len(VARIABLES)


@pytest.mark.full
async def test_a_standby_counts_all_that_agreed_on_a_lease(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The standby learns of the new lease before the others report it, so its reply must wait."""
    monkeypatch.setattr(commands, "AGREE_SECONDS", LONG_LEASE)
    monkeypatch.setattr(commands, "REPORT_SECONDS", LONG_LEASE)
    async with pool_of(tmp_path, 3, with_texts) as pool:
        leader = await wait_for_stable_leader(pool)
        await async_wait_until(lambda: all(one.member.driver.state.record.config for one in pool))
        standby = next(one for one in pool if one is not leader)
        longer = replace(with_texts(standby.config, HAD_LEASE_DURATION="12"), lease=12)
        standby.file = lambda: longer
        (lease,) = (await request_reload(standby)).variables
        assert lease.remedy == "agreed by 3 of 3"
