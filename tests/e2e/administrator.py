"""Helpers that run an administrator's commands, and wait for warnings in their output."""

import re
import shlex
import sys
import time
from collections.abc import Sequence

from tests.e2e.host import Host
from tests.e2e.lab import START_TIMEOUT
from tests.support.waiting import wait_until

RESTORE_AND_FORGET = ("hadelect state restore", "hadelect state forget")


def run_hadelect(host: Host, *words: str, code: int = 0) -> str:
    """Run `hadelect WORDS` on this host, assert its exit code, and return its output."""
    began = time.monotonic()
    done = host.cli(*words, within=90)
    printed = done.stdout + done.stderr
    took = time.monotonic() - began
    sys.stdout.write(f"{host}$ hadelect {shlex.join(words)}  # {took:.1f} s\n{printed}")
    assert done.returncode == code, printed + host.tail()
    return printed


def one_line(text: str) -> str:
    return " ".join(text.split())


def command_in(text: str, beginning: str) -> list[str]:
    """Return the arguments of the first command in `text` that begins with `hadelect BEGINNING`."""
    found = re.search(f"`hadelect ({re.escape(beginning)}[^`]*)`", one_line(text))
    assert found, f"no `hadelect {beginning}` in: {text}"
    return shlex.split(found[1])


def warnings(host: Host) -> list[str]:
    """Return the warnings about all members' copies, by HTTP, which is cheaper than `status`."""
    view = host.status()
    if view is None:
        return ["it does not answer"]
    copies = [(row["member"], row["replica"]) for row in view["members"] if row["replica"]]
    said = [(name, text) for name, copy in copies for text in (copy["problem"], *copy["warnings"])]
    return [f"{name}: {text}" for name, text in said if text]


def wait_for_warning(host: Host, *parts: str) -> str:
    """Wait until `status` on this host has a warning with all of these parts."""

    def found() -> str | None:
        return next((text for text in warnings(host) if all(part in text for part in parts)), None)

    return wait_until(
        found, START_TIMEOUT, lambda: f"{host} does not warn of {parts}: {warnings(host)}"
    )


def wait_for_degraded(host: Host, *parts: str) -> str:
    """Wait for this warning, and return it. `status` and `check pool` must show it, and exit 1."""
    text = wait_for_warning(host, *parts)
    for question in (("status",), ("check", "pool")):
        printed = one_line(run_hadelect(host, *question, code=1))
        assert all(part in printed for part in parts), printed
    return text


def wait_for_status_ok(hosts: Sequence[Host]) -> None:
    """Wait until no host has a warning about a copy, and `status` is OK on the first host."""

    def quiet() -> bool:
        return not any(warnings(host) for host in hosts)

    wait_until(quiet, START_TIMEOUT, lambda: f"warnings: {[warnings(host) for host in hosts]}")
    wait_until(lambda: not hosts[0].cli("status").returncode, START_TIMEOUT, hosts[0].tail)


def wait_for_all_checks_ok(hosts: Sequence[Host]) -> None:
    """Wait until `status` is OK, and assert that `check pool` is OK, too."""
    wait_for_status_ok(hosts)
    run_hadelect(hosts[0], "check", "pool")


def wait_for_alarm(host: Host) -> str:
    """Wait until this host warns of a saved copy of its own."""
    return wait_for_warning(host, host.name, *RESTORE_AND_FORGET)


def forget_alarms(hosts: Sequence[Host]) -> None:
    """Run the `state forget` command that each remaining alarm names."""
    for host in hosts:
        for text in warnings(host):
            if text.startswith(host.name) and RESTORE_AND_FORGET[1] in text:
                # The command for another head node may have deleted this copy a moment ago.
                host.cli(*command_in(text, "state forget"), within=90)


def wait_for_status_text(host: Host, *parts: str) -> str:
    printed = [""]

    def found() -> str | None:
        printed[0] = one_line(host.cli("status").stdout)
        return printed[0] if all(part in printed[0] for part in parts) else None

    return wait_until(found, START_TIMEOUT, lambda: f"{host} does not say {parts}: {printed[0]}")


def follow_advice(host: Host, text: str, beginning: str) -> None:
    """Repeat the command that `text` advises until that command succeeds."""
    words = [word.replace("…", "a trial") for word in command_in(text, beginning)]
    wait_until(
        lambda: not host.cli(*words).returncode, START_TIMEOUT, lambda: host.cli(*words).stderr
    )
