"""Finds the settings in slurm.conf that work against hadelect, such as a wrong SlurmctldAddr.

A setting that breaks the pool gives an `Instruction`. A setting that may be on purpose gives a
sentence of advice, which never makes a command refuse. controllers.py handles the lines that name
controllers.
"""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from hadelect.config.own_entry import short_name
from hadelect.schedulers.machine import account_of, find_tool, run_tool
from hadelect.schedulers.recipe import Instruction
from hadelect.schedulers.slurm.conf import DEFAULT_STATE, HOST_SETTINGS, Line, SlurmConf, number_in
from hadelect.schedulers.slurm.controllers import Ip, controllers_in, in_place_of, ips_of
from hadelect.system.paths import is_file

MESSAGE_TIMEOUT = 30  # Slurm's commands should wait this many seconds for a slurmctld that moves.
# slurm.conf(5) asks for this ratio of UnkillableStepTimeout to MessageTimeout.
UNKILLABLE_FACTOR = 5
TIMEOUTS = ("messagetimeout", "unkillablesteptimeout")
PRIMARY_PROGRAMS = ("slurmctldprimaryonprog", "slurmctldprimaryoffprog")
ANSWER_SECONDS = 10
SCRIPT_BYTES = 1 << 16
SACKD_SOCKET = "/run/slurm/sack.socket"
CLEANED = ("/tmp", "/var/tmp", "/run", "/var/run", "/dev/shm")  # noqa: S108 - No file is made.


def required_edits(conf: SlurmConf, ip: Ip) -> Iterator[Instruction]:
    """Yield a step for each setting in slurm.conf that works against the service address `ip`."""
    if (named := conf.values.get("slurmctldaddr")) and ip not in ips_of(named):
        yield removal_step(
            conf.lines("slurmctldaddr"), f"it sends Slurm's commands to another address than {ip}"
        )
    yield from _communication(conf, ip)
    programs = conf.lines(*PRIMARY_PROGRAMS)
    if any(_mentions(conf.path.parent / line.value, ip) for line in programs):
        yield removal_step(programs, f"only hadelect may add and remove {ip}")


def removal_step(lines: list[Line], because: str) -> Instruction:
    return Instruction(f"On every machine, remove {' and '.join(map(str, lines))}: {because}.")


def _communication(conf: SlurmConf, ip: Ip) -> Iterator[Instruction]:
    """Yield a step if CommunicationParameters keeps slurmctld from listening at `ip`."""
    name = "communicationparameters"
    harmful = ["NoCtldInAddrAny", *["DisableIPv4"] * (ip.version == 4)]
    causes = [f"with {word}" for word in harmful if conf.has_word(name, word)]
    words = conf.values.get(name, "").split(",")
    kept = [one for one in words if one and one.lower() not in map(str.lower, harmful)]
    if ip.version == 6 and not conf.has_word(name, "EnableIPv6"):
        causes.append("without EnableIPv6")
        kept.append("EnableIPv6")
    because = f"{' and '.join(causes)}, slurmctld does not listen at {ip}"
    if causes and kept:
        text = f"On every machine, write this line{in_place_of(conf, name)}; {because}:"
        yield Instruction(text, (f"CommunicationParameters={','.join(kept)}",))
    elif causes:
        yield removal_step(conf.lines(name), because)


def _mentions(script: Path, ip: Ip) -> bool:
    """Return whether the text of `script` contains the address `ip` outside its comments."""
    with contextlib.suppress(OSError):
        if is_file(script):
            with script.open("rb") as opened:
                text = re.sub(r"#.*", "", opened.read(SCRIPT_BYTES).decode(errors="replace"))
            return str(ip) in re.findall(r"[\w.:]+", text)
    return False


def missing_prerequisites(conf: SlurmConf, environ: Mapping[str, str]) -> Iterator[Instruction]:
    """Yield a step if slurmctld cannot start here for lack of SlurmUser or auth/slurm's key."""
    for line in conf.lines("slurmuser")[-1:]:
        if account_of(line.value) is None:
            yield Instruction(
                f"Make the user of {line} here, with the same uid as on the other machines."
            )
    keys = [conf.path.with_name(name) for name in ("slurm.key", "slurm.jwks")]
    is_named = "SLURM_SACK_KEY" in environ or "SLURM_SACK_JWKS" in environ
    if _has_own_auth(conf) and not is_named and not any(map(os.path.exists, keys)):
        yield Instruction(f"auth/slurm needs {keys[0]}. Copy it here, with its owner and mode.")


def parse_errors(
    conf: SlurmConf, program: str, environ: Mapping[str, str], user: str
) -> Iterator[Instruction]:
    """Yield a step if `scontrol` cannot parse slurm.conf.

    Nothing is checked unless `scontrol` is of the same installation as the slurmctld `program`.
    """
    # Only Slurm knows all its keywords. With a wrong keyword, even the old slurmctld could not be
    # started again after a failed cut-over.
    tool = find_tool("scontrol", program)
    if tool is None or Path(tool).resolve().parents[1] != Path(program).resolve().parents[1]:
        return
    asked = (tool, "show", "hostnames", "any")  # This command needs no running slurmctld.
    ran = run_tool(asked, ANSWER_SECONDS, {**environ, "SLURM_CONF": str(conf.path)}, user=user)
    if ran.code and (lines := re.findall(r"error: (.*Pars(?:e|ing) error.*)", ran.errors)):
        yield Instruction(f"Correct the line that Slurm cannot read: {'; '.join(lines[:2])}")


def _has_own_auth(conf: SlurmConf) -> bool:
    return conf.values.get("authtype", "").removeprefix("auth/") == "slurm"


def timeout_lines(conf: SlurmConf) -> list[str]:
    """Return the lines of slurm.conf that make Slurm's commands wait long enough for a failover.

    A line is left out if its timeout is long enough. Both lines are needed, because before Slurm
    24.05 UnkillableStepTimeout does not grow with MessageTimeout.
    """
    present = number_in(conf.values, "messagetimeout", 10)
    unkillable = UNKILLABLE_FACTOR * max(present, MESSAGE_TIMEOUT)
    is_short = number_in(conf.values, "unkillablesteptimeout", 60) < unkillable
    return [
        *[f"MessageTimeout={MESSAGE_TIMEOUT}"] * (present < MESSAGE_TIMEOUT),
        *[f"UnkillableStepTimeout={unkillable}"] * is_short,
    ]


def names_replaced_by(line: str) -> tuple[str, ...]:
    name = line.partition("=")[0].lower()
    return HOST_SETTINGS if name in HOST_SETTINGS else (name,)


def by_file(conf: SlurmConf, lines: Iterable[str]) -> dict[Path, list[str]]:
    """Group these new lines by the file that has the lines which they replace."""
    files: dict[Path, list[str]] = {}
    for line in lines:
        files.setdefault(conf.file_of(*names_replaced_by(line)), []).append(line)
    return files


def is_configless(conf: SlurmConf) -> bool:
    return conf.has_word("slurmctldparameters", "enable_configless")


def configless_advice(conf: SlurmConf, server: str) -> str:
    return (
        f"configless machines must fetch slurm.conf from {server}, port {conf.port}: name it in"
        " `--conf-server` of slurmd and sackd, in SLURM_CONF_SERVER, or as the only target of the"
        " DNS record `_slurmctld._tcp` (SRV), whichever they use"
    )


def advice_on(conf: SlurmConf) -> Iterator[str]:
    """Yield all advice about this slurm.conf that `hadelect check config` prints."""
    if lines := timeout_lines(conf):
        edits = (f"{' and '.join(some)} into {file}" for file, some in by_file(conf, lines).items())
        yield (
            f"write {', and '.join(edits)}: commands then wait for a slurmctld that moves, and"
            " Slurm drains no node for that wait"
        )
    if is_configless(conf):
        yield configless_advice(conf, "the address in SlurmctldHost")
    yield from doubtful_settings(conf)


def doubtful_settings(conf: SlurmConf) -> Iterator[str]:
    """Yield advice about settings that may harm the pool, which only an administrator can judge."""
    for line in conf.lines(*PRIMARY_PROGRAMS):
        yield f"{line} runs at every move; remove that line if the program moves an address"
    yield from _accounting(conf)
    if _has_own_auth(conf) and not os.path.exists(SACKD_SOCKET):  # noqa: PTH110 - It never raises.
        yield (
            "with auth/slurm, run sackd on every head node: without it, Slurm's commands fail on a"
            " standby, and that standby is not ready"
        )
    if conf.has_word("jobcomptype", "filetxt"):
        yield (
            "with jobcomp/filetxt, each leader writes to its own JobCompLoc; put that file on a"
            " shared file system to have all jobs in one"
        )
    state = Path(conf.values.get("statesavelocation", DEFAULT_STATE))
    for place in filter(state.is_relative_to, CLEANED):
        yield f"StateSaveLocation is in {place}, where the system may delete files; move it"


def _accounting(conf: SlurmConf) -> Iterator[str]:
    """Yield advice if slurm.conf expects slurmdbd on a head node."""
    if not conf.has_word("accountingstoragetype", "slurmdbd"):
        return
    host = conf.values.get("accountingstoragehost", "localhost")
    line = next(map(str, conf.lines("accountingstoragehost")[-1:]), "AccountingStorageHost")
    controllers = controllers_in(conf)
    moving = [one.address for one in controllers if len(one.names) > 1]
    heads = {short_name(name) for one in controllers for name in (*one.names, one.address)}
    if host.lower() in {"localhost", "127.0.0.1", "::1", *moving}:
        yield (
            f"{line} means whichever head node leads, but hadelect does not move slurmdbd; unless"
            " slurmdbd runs on all of them with one database, name its machine there"
        )
    elif short_name(host) in heads and "accountingstoragebackuphost" not in conf.values:
        yield (
            f"{line} is a controller's machine, and hadelect does not move slurmdbd; to have"
            " `sacct` while that machine is down, run slurmdbd and its database elsewhere"
        )
