"""Configurations as the product's own objects, for tests that need no file."""

from pathlib import Path
from typing import Any

from hadelect.config.model import Address, Config, ControlleeSpec, LogSpec, ReplicationSpec
from hadelect.core.frozen import replace


def config_in(state: Path, me: Address, members: tuple[Address, ...]) -> Config:
    """Return the configuration of a member with a short lease and this HAD_STATE_DIR."""
    return Config(
        pool="test",
        me=me,
        members=members,
        witnesses=(),
        arbitration="majority",
        use_primary=False,
        preempt_delay=0.0,
        connection_timeout=5.0,
        heartbeat=0.1,
        lease=0.6,
        margin=0.25,
        restart_limit=3,
        restart_window=300.0,
        unfit_cooldown=360.0,
        controllee=ControlleeSpec("NEGOTIATOR", ("/bin/true",), stop_timeout=1.0),
        fence_tree="auto",
        allow_unfenced=True,
        state_dir=state,
        control_socket=state / "c.sock",
        http_address=("127.0.0.1", 0),
        log=LogSpec(path=state / "log"),
        tls=None,
        allow_insecure=True,
        digest="c0ffee",
    )


def replicating(config: Config, **changes: Any) -> Config:
    """Return `config` with replication to all members. `changes` apply to the ReplicationSpec."""
    spec = ReplicationSpec(
        daemons=config.members,
        me=config.me,
        roots=(config.state_dir / "state",),
        interval=300.0,
        settle=0.1,
        max_lag=300.0,
        flush_timeout=30.0,
        keep=5,
        transfer_lifetime=300.0,
        rate_limit=0,
        compression="none",
        key_file=None,
        snapshot_command=(),
        http_address=None,
        log=config.log,
    )
    return replace(config, replication=replace(spec, **changes))
