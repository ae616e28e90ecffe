"""Helpers for tests that reload a member."""

from hadelect.config.model import Config
from hadelect.config.schema import VARIABLES
from hadelect.core.frozen import replace
from hadelect.pb.control_pb2 import ReloadReply, ReloadRequest
from hadelect.pb.control_pb2_grpc import ControlStub
from tests.had.members import RunningMember, unix_channel


def with_texts(config: Config, **texts: str) -> Config:
    """Return `config` with a text for each variable, because a reload compares these texts."""
    names = (row.name.replace("<X>", config.controllee.name) for row in VARIABLES)
    before = dict(config.values)
    return replace(config, values=tuple((n, texts.get(n, before.get(n, ""))) for n in names))


async def request_reload(running: RunningMember) -> ReloadReply:
    async with unix_channel(running) as channel:
        reply: ReloadReply = await ControlStub(channel).Reload(ReloadRequest(operator="alice"))
    return reply
