"""Shows this member in HTCondor's collectors, as condor_had does: `condor_status -subsystem had`.

HTCondor's own condor_advertise sends the ad. A dead collector delays the next ad. If the program
is not installed, nothing is sent.
"""

import os
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Mapping

from hadelect import __version__
from hadelect.config.errors import printable
from hadelect.config.model import Address, Config
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import SUFFIX
from hadelect.core.vocabulary import Rules
from hadelect.supervisor.spec import NOT_FOR_CONTROLLEES

UPDATE, WITHDRAW = "UPDATE_HAD_AD", "INVALIDATE_HAD_ADS"  # Commands of condor_advertise.
LIMIT = 60.0  # Seconds for all collectors. condor_advertise gives a dead one up after 20 s.
MISSED = 3  # Collectors forget an ad that was not sent again for so many intervals.

# The event loop stands still until the new process runs its program, and may not wait for a slow
# disk. The shell is in memory; it waits for the disk by itself.
INDIRECT = ("/bin/sh", "-c", 'exec "$0" "$@"')

Value = str | int | bool | None


@frozen_struct
class Identity:
    """What is the same in every ad of one run."""

    name: str  # The collector keeps one ad for each.
    machine: str
    address: str  # <IP:PORT>; "" if it is not known.
    condor_version: str


class CollectorAd:
    """This is HTCondor's `Advertiser`."""

    def __init__(self) -> None:
        self._started = int(time.time())
        self._sent = 0
        self._identity: Identity | None = None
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
        """Return what it prints, and why it failed."""
        environment = {**os.environ, **dict(config.controllee.environment)}
        with subprocess.Popen(
            [*INDIRECT, program, command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={k: v for k, v in environment.items() if k not in NOT_FOR_CONTROLLEES},
            text=True,
            errors="replace",
        ) as process:
            self._process = process
            try:
                output, because = process.communicate(ad, LIMIT)
            except subprocess.TimeoutExpired:
                process.kill()
                return "", f"no end within {LIMIT:g} s"
        last = printable(because.strip().rpartition("\n")[2][:200])
        return output, (last or f"exit code {process.returncode}") if process.returncode else ""


# --- the ad ---


def identity_of(config: Config, version: str) -> Identity:
    """Ask the resolver about this host. `version`: the output of `condor_advertise -version`."""
    me = config.me
    machine = socket.getfqdn(me.host)
    alone = sum(entry.host == me.host for entry in config.voters) == 1
    name = f"had{SUFFIX}@{machine}" if alone else f"had{SUFFIX}-{me.port}@{machine}"
    return Identity(name, machine, sinful(me), version.partition("\n")[0])


def sinful(entry: Address) -> str:
    """An address as HTCondor writes it."""
    try:
        found = socket.getaddrinfo(entry.host, entry.port, type=socket.SOCK_STREAM)
    except OSError:
        return ""
    ip = str(found[0][4][0])
    return f"<[{ip}]:{entry.port}>" if ":" in ip else f"<{ip}:{entry.port}>"


def had_ad(config: Config, rules: Rules, identity: Identity, *, leads: bool) -> dict[str, Value]:
    """The attributes of condor_had's own ad, and two of ours. A witness has no HadIndex."""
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
    """The query for the ad that is to be removed."""
    query = text_of({"MyType": "Query", "TargetType": "HAD", "Name": name})
    return f"{query}Requirements = TARGET.Name == {_literal(name)}\n"


def text_of(ad: Mapping[str, Value]) -> str:
    """One `NAME = VALUE` a line; what is not known is left out."""
    return "".join(
        f"{name} = {_literal(value)}\n" for name, value in ad.items() if value not in ("", None)
    )


def _literal(value: Value) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, int):
        return str(value)
    return '"' + printable(value or "").replace('"', '\\"') + '"'
