"""A download reuses the previous download's connection only if that connection just worked."""

import contextlib

import grpc.aio
import pytest

from hadelect.core.vocabulary import Name
from hadelect.replication.network import channels


async def dial(_):
    return grpc.aio.insecure_channel("127.0.0.1:1")


@pytest.mark.parametrize("between", ["nothing", "a failure", "a restart", "a long pause"])
async def test_a_channel_is_reused_except_after_a_failure_a_restart_or_a_long_pause(
    between, monkeypatch
):
    monkeypatch.setattr(channels, "REUSE_SECONDS", -1 if between == "a long pause" else 3600)
    lender = channels.Channels(dial)
    with contextlib.suppress(TimeoutError):
        async with lender.to(Name("cm1"), b"old") as first:
            if between == "a failure":
                raise TimeoutError
    async with lender.to(Name("cm1"), b"new" if between == "a restart" else b"old") as second:
        assert (second is first) == (between == "nothing")
        assert (first.get_state() is grpc.ChannelConnectivity.SHUTDOWN) == (between != "nothing")
    await lender.close()
