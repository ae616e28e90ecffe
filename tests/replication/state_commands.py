"""Runs `hadelect state` against a replication daemon of the test."""

import asyncio

from click.testing import CliRunner, Result

from hadelect.cli.main import cli
from tests.replication.daemons import RunningDaemon


async def run_state_command(one: RunningDaemon, *words: str) -> Result:
    """Run `hadelect state WORDS` with this daemon's configuration."""
    config = one.daemon.config
    sets = (
        *("--set", f"HAD_LIST={', '.join(member.name for member in config.members)}"),
        *("--set", f"HAD_STATE_DIR={config.state_dir}", "--config", "/dev/null"),
    )
    return await asyncio.to_thread(CliRunner().invoke, cli, ["state", *words, *sets])


async def assert_command_succeeds(one: RunningDaemon, *words: str) -> str:
    answer = await run_state_command(one, *words, "--reason", "a test")
    assert answer.exit_code == 0, answer.output
    return answer.stdout
