"""Shows this head node in `condor_status -subsystem had`, as condor_had does.

HTCondor's own condor_advertise sends the ad to the collectors. A dead collector delays the next ad.
If condor_advertise is not installed, nothing is sent.
"""

import os
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from hadelect import __version__
from hadelect.config.model import Address, Config
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import SUFFIX
from hadelect.core.vocabulary import Rules
from hadelect.schedulers.machine import account_of
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES
from hadelect.system.accounts import rights_of
from hadelect.system.commands import start_process
from hadelect.system.text import printable

UPDATE, WITHDRAW = "UPDATE_HAD_AD", "INVALIDATE_HAD_ADS"  # Commands of condor_advertise.
# condor_advertise gets this many seconds for all collectors. It waits 20 s for each dead one.
LIMIT = 60.0
MISSED = 3  # A collector forgets an ad that is older than this many times HAD_UPDATE_INTERVAL.

Value = str | int | bool | None


@frozen_struct
class AdIdentity:
    """The parts of a head node's ad that never change."""

    name: str  # A collector stores one ad for each name.
    machine: str
    address: str  # HAD's <IP:PORT>, or "" if it is unknown.
    condor_version: str


def _rights_for(config: Config) -> dict[str, Any]:
    """Return the options of `subprocess` that run condor_advertise as <X>_USER.

    That user may own the tool, and must not gain root's rights through it. Return {} if the
    scheduler is not HTCondor's, because its user then has nothing to do with the tool.
    """
    spec, argv = config.controllee, config.witnessed_argv or config.controllee.argv
    is_condor = any(Path(word).name.startswith("condor_") for word in argv[:1])
    account = account_of(spec.user) if spec.user and is_condor and os.geteuid() == 0 else None
    return rights_of(account) if account else {}


class CollectorAd:
    """The `Advertiser` for HTCondor's collectors."""

    def __init__(self) -> None:
        self._started = int(time.time())
        self._sent = 0
        self._identity: AdIdentity | None = None
        self._turn = threading.Lock()  # One condor_advertise runs at a time.
        self._process: subprocess.Popen[str] | None = None
        self._over = False

    def send(self, config: Config, rules: Rules, *, leads: bool) -> None:
        program = config.advertise and shutil.which(config.advertise)
        if not program:
            return
        with self._turn:
            if self._identity is None:
                self._identity = identity_of(config, self._run(config, program, "-version")[0])
            if self._over:
                return
            self._sent += 1
            running = {"DaemonStartTime": self._started, "UpdateSequenceNumber": self._sent}
            ad = had_ad(config, rules, self._identity, leads=leads) | running
            self._advertise(config, program, UPDATE, text_of(ad))

    def interrupt(self) -> None:
        self._over = True
        if self._process is not None:
            self._process.kill()

    def withdraw(self, config: Config) -> None:
        program = config.advertise and shutil.which(config.advertise)
        with self._turn:
            if program and self._identity:
                self._advertise(config, program, WITHDRAW, withdrawal(self._identity.name))

    def _advertise(self, config: Config, program: str, command: str, ad: str) -> None:
        if because := self._run(config, program, command, ad)[1]:
            raise OSError(f"condor_advertise: not all collectors know of this member: {because}")

    def _run(self, config: Config, program: str, command: str, ad: str = "") -> tuple[str, str]:
        """Send `ad` with condor_advertise. Return the tool's output, and why it failed or ""."""
        environment = {**os.environ, **dict(config.controllee.environment)}
        with start_process(
            [program, command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={k: v for k, v in environment.items() if k not in NOT_FOR_CONTROLLEES},
            text=True,
            errors="replace",
            **_rights_for(config),
        ) as process:
            self._process = process
            try:
                output, because = process.communicate(ad, LIMIT)
            except subprocess.TimeoutExpired:
                process.kill()
                return "", f"it did not finish within {LIMIT:g} s"
        last = printable(because.strip().rpartition("\n")[2][:200])
        return output, (last or f"exit code {process.returncode}") if process.returncode else ""


# --- The content of the ad ---


def identity_of(config: Config, version: str) -> AdIdentity:
    """Return the name, machine and address for this head node's ad. This resolves host names.

    `version` is the output of `condor_advertise -version`.
    """
    me = config.me
    machine = socket.getfqdn(me.host)
    alone = sum(entry.host == me.host for entry in config.voters) == 1
    name = f"had{SUFFIX}@{machine}" if alone else f"had{SUFFIX}-{me.port}@{machine}"
    return AdIdentity(name, machine, sinful(me), version.partition("\n")[0])


def sinful(entry: Address) -> str:
    """Return the entry as `<IP:PORT>`, HTCondor's "sinful string", or "" if it does not resolve."""
    try:
        found = socket.getaddrinfo(entry.host, entry.port, type=socket.SOCK_STREAM)
    except OSError:
        return ""
    ip = str(found[0][4][0])
    return f"<[{ip}]:{entry.port}>" if ":" in ip else f"<{ip}:{entry.port}>"


def had_ad(config: Config, rules: Rules, identity: AdIdentity, *, leads: bool) -> dict[str, Value]:
    """Return the attributes that condor_had sends, plus HadelectVersion and ClassAdLifetime."""
    members = rules.identity.members
    return {
        "MyType": "HAD",
        "Name": identity.name,
        "Machine": identity.machine,
        "MyAddress": identity.address,
        "HadIsActive": leads,
        "HadControlleeName": rules.identity.controllee,
        "HadList": ",".join(members),
        "HadIndex": members.index(rules.me) if rules.me in members else None,
        "HadSelfID": rules.priority(rules.me),
        "CondorVersion": identity.condor_version,
        "HadelectVersion": __version__,
        "ClassAdLifetime": int(MISSED * config.log.update_interval),
    }


def withdrawal(name: str) -> str:
    """Return the query that makes a collector remove the ad with this name."""
    query = text_of({"MyType": "Query", "TargetType": "HAD", "Name": name})
    return f"{query}Requirements = TARGET.Name == {_literal(name)}\n"


def text_of(ad: Mapping[str, Value]) -> str:
    return "".join(
        f"{name} = {_literal(value)}\n" for name, value in ad.items() if value not in ("", None)
    )


def _literal(value: Value) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int):
        return str(value)
    return '"' + printable(value or "").replace('"', '\\"') + '"'
