"""Runs a .trace file, which has comments, commands, and each command's log after `----`.

With --record, the file gets today's log. Otherwise the differences are printed, and the exit code
is 1 if there are any. `COMMANDS` lists the commands. Head nodes are called cm1, cm2 and so on, and
witnesses w1 and so on. Times are written as `500ms`, `2.5s` or `1h`.
"""

import argparse
import difflib
import sys
from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import permutations
from pathlib import Path
from typing import Any

from hadelect.core.events import (
    ActivationChanged,
    ChangePool,
    Drain,
    ForcePool,
    ForeignControllee,
    Handover,
    HoldPool,
    MakeWay,
    ReadinessChanged,
    Restart,
    Retry,
    Shutdown,
)
from hadelect.core.fault_names import FaultName
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import NO_CONFIG, ActionKind, Arbitration, Hold, Name
from tests.simulator.days import accidents
from tests.simulator.days.faults import Faults
from tests.simulator.days.mistakes import Clone, reinstall
from tests.simulator.days.replica_chaos import accept
from tests.simulator.days.replica_faults import ReplicaFaults, replicated
from tests.simulator.days.swarm import views
from tests.simulator.days.verdict_day import VerdictDay
from tests.simulator.referees.exemptions import Exemption
from tests.simulator.trace_settings import UnknownCommand, configured, millis
from tests.simulator.world.file_server import Mount
from tests.simulator.world.machine import SimulatedMachine
from tests.simulator.world.replication import replicate
from tests.simulator.world.terminal import Operator
from tests.simulator.world.twin import Twin
from tests.simulator.world.world import World, pool_of

RULE = "----"
STEADY = Faults(delay_ms=(2, 2), start_ms=(200, 200))  # Fixed delays keep traces comparable.
COPIES = ReplicaFaults(write_ms=(5_000, 5_000))
APART_MS = 50  # Between the boots of two members.
FOREVER_MS = 1 << 40  # The length of a freeze whose end is not known.


class Script:
    """The simulated pool of one trace, with a method for each command."""

    def __init__(self) -> None:
        self._world: World | None = None
        self._commands = 0

    @property
    def world(self) -> World:
        if self._world is None:
            raise UnknownCommand("the first command must be `pool`")
        return self._world

    @cached_property
    def operator(self) -> Operator:
        return Operator(self.world, self.world.dice)

    def obey(self, line: str) -> list[str]:
        """Run one command, and return the new lines of the log."""
        verb, *words = line.split()
        if verb not in COMMANDS:
            raise UnknownCommand(f"{verb}; there are: {', '.join(COMMANDS)}")
        said = len(self._world.log) if self._world else 0
        COMMANDS[verb](self, words)
        return self.world.log[said:]

    def machine(self, name: str) -> SimulatedMachine:
        if name not in self.world.machines:
            raise UnknownCommand(f"no member {name}; there are: {', '.join(self.world.names)}")
        return self.world.machines[Name(name)]

    # -- the pool and time -----------------------------------------------------------------------

    def pool(self, words: list[str]) -> None:
        """`pool SIZE [none|majority|lock] [primary] [replicates|copies|shared] [witness] [off]
        [lease=T] [actions=NAME,…]`.

        cm1 boots last. With `replicates`, the command `replica` sets what the replication daemons
        report. With `copies`, they run the real policy, and the scheduler writes every 5 s.
        `negotiator` and `shortens-files` then set the fields of ReplicaFaults with those names.
        """
        timing: dict[str, Any] = {
            "unfit_cooldown_ms": 60_000,
            "check_interval_ms": 2000,
            "use_primary": "primary" in words,
            "replicates": "replicates" in words,
            "shares_state": "shared" in words,
        }
        given = dict(word.split("=") for word in words if "=" in word)
        named = given.pop("actions", "")
        timing["actions"] = tuple(ActionKind(name) for name in named.split(",") if name)
        timing |= {f"{name}_ms": millis(value) for name, value in given.items()}
        copies = "copies" in words
        modes = [mode for mode in Arbitration if mode.value in words]
        mode = modes[0] if modes else Arbitration.MAJORITY
        rules = pool_of(int(words[0]), words.count("witness"), mode, **timing)
        state = replace(
            COPIES, is_negotiator="negotiator" in words, shortens_files="shortens-files" in words
        )
        self._world = world = World(replicated(rules, state) if copies else rules, 0, STEADY)
        if copies:
            replicate(world, state)
        if "off" not in words:
            for place, name in enumerate(reversed(world.names)):
                world.at(place * APART_MS, world.machines[name].power_on)

    def run(self, words: list[str]) -> None:
        self.world.run_for(millis(words[0]))

    def status(self, _: list[str]) -> None:
        for view in views(self.world).split("; "):
            self.world.say("", view)

    def trial(self, words: list[str]) -> None:
        """`trial MEMBER`: if `status` is OK there, the leader loses power (verdict_day.py)."""
        VerdictDay(self.world, self.world.dice).try_on(self.machine(words[0]).name)

    def excused(self, _: list[str]) -> None:
        """Show which exemptions the referees have used so far."""
        for exemption in Exemption:
            if count := self.world.counters[exemption.counter]:
                self.world.say("", f"{count} x {exemption.name}")

    # -- machines and processes ------------------------------------------------------------------

    def power_on(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).power_on()

    def power_off(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).power_off()

    def kill(self, words: list[str]) -> None:
        """`kill MEMBER daemon|supervisor|init|controllee …`."""
        machine = self.machine(words[0])
        kills = {
            "daemon": machine.kill_daemon,
            "supervisor": machine.kill_supervisor,
            "init": machine.kill_init,
            "controllee": machine.controllee_exits,
        }
        for what in words[1:]:
            kills[what]()

    def pause(self, words: list[str]) -> None:
        """`pause MEMBER daemon|supervisor|init …`: SIGSTOP."""
        self.machine(words[0]).pause(tuple(words[1:]), FOREVER_MS)

    def resume(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).resume()

    def stop(self, words: list[str]) -> None:
        """Send SIGTERM to the member's service. With `at-once`, it does not ask its leader."""
        for name in (word for word in words if word != "at-once"):
            self.machine(name).command(Shutdown("SIGTERM", is_urgent="at-once" in words))

    def start(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).start_service()

    def wipe(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).wipe()

    def restore(self, words: list[str]) -> None:
        """`restore MEMBER WRITES`: restore its state directory as it was WRITES writes ago."""
        self.machine(words[0]).restore(int(words[1]))

    def configure(self, words: list[str]) -> None:
        """`configure MEMBER lease=T|controllee=NAME|members=A,B …`: from its next start."""
        machine = self.machine(words[0])
        for word in words[1:]:
            name, value = word.split("=")
            machine.rules = configured(machine.rules, name, value)
            self.world.say(machine.name, f"is configured with {word}")

    def reload(self, words: list[str]) -> None:
        """`reload MEMBER lease=T|heartbeat=T|margin=T|primary=yes|actions=NAME,… …`."""
        machine = self.machine(words[0])
        rules = machine.rules
        for word in words[1:]:
            name, value = word.split("=")
            rules = configured(rules, name, value)
        machine.reload(rules, " ".join(words[1:]))

    # -- what goes wrong on a machine ------------------------------------------------------------

    def disk_full(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).disk.full = True

    def disk_works(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).disk.recover()

    def disk_stalls(self, words: list[str]) -> None:
        """`disk-stalls MEMBER TIME`: no write finishes until TIME has passed."""
        self.machine(words[0]).disk.stall(self.world.now + millis(words[1]))

    def unkillable(self, words: list[str]) -> None:
        """`unkillable MEMBER TIME`: SIGKILL has no effect until TIME has passed (state D)."""
        self.machine(words[0]).stuck_until = self.world.now + millis(words[1])

    def ignore_sigterm(self, words: list[str]) -> None:
        self.machine(words[0]).slow_quits = 1

    def break_exec(self, words: list[str]) -> None:
        self.machine(words[0]).exec_failures = 1000

    def mend_exec(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).exec_failures = 0

    def hang(self, words: list[str]) -> None:
        for name in words:
            self.machine(name).controllee_hangs()

    def action(self, words: list[str]) -> None:
        """`action MEMBER NAME fails|hangs|unknown|works`: set the outcome of the action NAME."""
        self.machine(words[0]).habits[ActionKind(words[1])] = words[2]

    def replica(self, words: list[str]) -> None:
        """`replica MEMBER … silent|[version=T.S] [known=T.S] [ready=no] [lag=S] [problem=TEXT]
        [unreachable=MEMBER,…]`.
        """
        said = [word for word in words if "=" in word or word == "silent"]
        for name in words[: len(words) - len(said)]:
            self.machine(name).replication.set(said)

    def state(self, words: list[str]) -> None:
        """`state MEMBER kill-daemon|pause-daemon|resume-daemon|disk-full|disk-works|show|ACCIDENT`.

        accidents.py has the accidents. `state MEMBER accept-loss` gives an operator's consent.
        """
        assert self.world.replicas is not None, "only in a pool with `copies`"
        side, what = self.world.replicas.sides[Name(words[0])], words[1]
        store = side.store
        if what == "kill-daemon":
            side.kill()
        elif what == "pause-daemon" and side.daemon:
            side.daemon.sigstop()
        elif what == "resume-daemon" and side.daemon:
            side.daemon.sigcont()
        elif what in {"disk-full", "disk-works"}:
            store.full = what == "disk-full"
        elif what == "accept-loss":
            accept(side)
        elif what == "show":
            lag = side.daemon.replica.lag_ms if side.daemon else "unknown"
            saved = zip(store.catalog.asides, store.catalog.concerns, strict=True)
            copies = ", ".join(f"{content} ({concern.value})" for content, concern in saved)
            shown = f"holds content {store.content}, live {store.live}, lag {lag} ms"
            self.world.say(side.machine.name, f"{shown}; saved: {copies or 'nothing'}")
        else:
            accidents.strike(side, {one.__name__: one for one in accidents.ALL}[what])

    def no_tree(self, words: list[str]) -> None:
        """`no-tree MEMBER`: the supervisor cannot start another init after the present one."""
        self.machine(words[0]).cannot_start_init = True

    def foreign(self, words: list[str]) -> None:
        """`foreign MEMBER [gone]`: somebody starts a scheduler there by hand."""
        daemon = self.machine(words[0]).daemon
        assert daemon is not None
        because = "" if "gone" in words else "a scheduler runs there that hadelect did not start"
        daemon.feed(ForeignControllee(because))

    def activation(self, words: list[str]) -> None:
        """`activation MEMBER waiting|deactivated|active`: its daemon has this stage from now on."""
        daemon = self.machine(words[0]).daemon
        assert daemon is not None
        because = "" if words[1] == "active" else f"it is {words[1]}"
        daemon.feed(ActivationChanged(because, is_deactivated=words[1] == "deactivated"))

    def drift(self, words: list[str]) -> None:
        """`drift MEMBER PPM`: change the rate of its clock, as chrony does."""
        self.machine(words[0]).drift(int(words[1]))

    def set_clock(self, words: list[str]) -> None:
        """`set-clock MEMBER TIME`: only log the change, because no member reads the wall clock."""
        self.world.say(words[0], f"its wall clock is set by {words[1]}")

    # -- the network -----------------------------------------------------------------------------

    def cut(self, words: list[str]) -> None:
        """`cut MEMBER …`: cut these members off from all others."""
        inside = [self.machine(name).name for name in words]
        pairs = permutations(self.world.names, 2)
        self.world.cut([pair for pair in pairs if (pair[0] in inside) != (pair[1] in inside)])

    def cut_link(self, words: list[str]) -> None:
        one, other = (self.machine(name).name for name in words)
        self.world.cut([(one, other), (other, one)])

    def one_way(self, words: list[str]) -> None:
        """`one-way A B [breaks]`: nothing that A says reaches B; B still reaches A.

        With `breaks`, B reaches A only until their stream times out.
        """
        source, to = (self.machine(name).name for name in words[:2])
        self.world.faults = replace(self.world.faults, one_way_streams="breaks" not in words)
        self.world.cut([(source, to)])

    def heal(self, _: list[str]) -> None:
        self.world.heal()

    def drop_notices(self, words: list[str]) -> None:
        for name in words:
            self.world.network.deaf[self.machine(name).name] = True

    def network(self, words: list[str]) -> None:
        """`network loss=0.05 delay=50ms`: set the packet loss and the delay of all links."""
        given = dict(word.split("=") for word in words)
        faults = self.world.faults
        loss = float(given.get("loss", faults.loss))
        delay = (1, millis(given["delay"])) if "delay" in given else faults.delay_ms
        self.world.faults = replace(faults, loss=loss, datagram_loss=loss, delay_ms=delay)

    def files_hang(self, words: list[str]) -> None:
        """`files-hang TIME [MEMBER …]`: the file server hangs for these members, or for all."""
        names = tuple([self.machine(name).name for name in words[1:]]) or self.world.names
        self.world.files.hangs_for(names, self.world.now + millis(words[0]))
        self.world.say("", f"the file server does not answer {' '.join(names)}")

    def mount(self, words: list[str]) -> None:
        """`mount MEMBER right|missing|read-only|own-lock|copy`."""
        self.world.files.mount(self.machine(words[0]).name, Mount(words[1]))

    def older_lock(self, words: list[str]) -> None:
        """`older-lock RENAMES`: a backup of the lock's directory comes back."""
        self.world.files.restore(int(words[0]))

    # -- operators -------------------------------------------------------------------------------

    def on(self, words: list[str]) -> None:
        """`on MEMBER status|COMMAND… [--dry-run]`: type a command there, and await its answer."""
        at, *typed = words
        if typed == ["status"]:
            for line in self.operator.status(self.machine(at).name):
                self.world.say(at, line)
            return
        command = [word for word in typed if word != "--dry-run"]
        verdict = self.operator.types(self.machine(at).name, command, dry_run=command != typed)
        self.world.say(at, verdict.value)

    def clone(self, words: list[str]) -> None:
        Clone(self.machine(words[0]))

    def twin(self, words: list[str]) -> None:
        """`twin WITNESS [off|splits MEMBER …]`: these members then reach only the twin."""
        twin = self.world.network.twin or Twin(self.machine(words[0]))
        if "off" in words:
            twin.machine.power_off()
        elif "splits" in words:
            twin.split([self.machine(name).name for name in words[2:]])

    def reinstall(self, words: list[str]) -> None:
        """`reinstall MEMBER [alone]`: with `alone`, it gets its own certificate authority."""
        reinstall(self.machine(words[0]), "its own" if "alone" in words else "the pool's")

    def readiness(self, words: list[str]) -> None:
        """`readiness MEMBER ready|unready|unable`."""
        daemon = self.machine(words[0]).daemon
        assert daemon is not None
        why = {"unready": "its collector is empty", "unable": "it has no device for the address"}
        is_unable = words[1] == "unable"
        name = FaultName.SERVICE_ADDRESS if is_unable else FaultName.COLLECTOR_INCOMPLETE
        daemon.feed(ReadinessChanged(why.get(words[1], ""), is_unable, name))

    def make_way(self, words: list[str]) -> None:
        """`make-way LEADER MEMBER [empty]`: the leader lacks its address, or a full collector."""
        self._commands += 1
        order = MakeWay(self._commands, Name(words[1]), "it cannot hold the service address")
        if "empty" in words:
            order = MakeWay(order.id, order.to, "its collector is empty", shows_on_standby=True)
        self.machine(words[0]).command(order)

    def handover(self, words: list[str]) -> None:
        """`handover LEADER [to MEMBER] [force] [even-if-not-ready]`."""
        self._commands += 1
        to = Name(words[words.index("to") + 1]) if "to" in words else None
        order = Handover(self._commands, to, "an upgrade", force="force" in words)
        self.machine(words[0]).command(
            replace(order, even_if_not_ready="even-if-not-ready" in words)
        )

    def drain(self, words: list[str]) -> None:
        self._drain(words, drained=True)

    def undrain(self, words: list[str]) -> None:
        self._drain(words, drained=False)

    def members(self, words: list[str]) -> None:
        """`members LEADER MEMBER … [witness MEMBER …] [force]`: change the list of members."""
        self._commands += 1
        leader, force = self.machine(words[0]), "force" in words
        names = [Name(word) for word in words[1:] if word != "force"]
        split = names.index(Name("witness")) if "witness" in names else len(names)
        config = leader.daemon.state.record.config if leader.daemon else None
        seen = config.id if config else NO_CONFIG
        members, others = tuple(names[:split]), tuple(names[split + 1 :])
        why = "a new machine"
        leader.command(ChangePool(self._commands, members, others, why, seen, force=force))

    def force(self, words: list[str]) -> None:
        """`force MEMBER LOST …`: tell MEMBER that the LOST members are gone for good."""
        self._commands += 1
        lost = tuple(Name(word) for word in words[1:])
        self.machine(words[0]).command(ForcePool(self._commands, lost, "the room burnt"))

    def hold(self, words: list[str]) -> None:
        """`hold LEADER pause|disable [SECONDS]`: let only this member lead."""
        self._commands += 1
        seconds = int(words[2]) if len(words) > 2 else 0
        new = Hold(Name(words[0]), words[1] == "pause", "an operator asks", 0, seconds)
        self.machine(words[0]).command(HoldPool(self._commands, new, "maintenance"))

    def free(self, words: list[str]) -> None:
        """`free MEMBER [without LOST]`: end a pause or a disable."""
        self._commands += 1
        lost = Name(words[2]) if len(words) > 2 else None
        self.machine(words[0]).command(HoldPool(self._commands, None, "it is done", lost))

    def retry(self, words: list[str]) -> None:
        self._commands += 1
        self.machine(words[0]).command(Retry(self._commands, "slurm.conf is corrected"))

    def restart(self, words: list[str]) -> None:
        """`restart MEMBER`: an operator restarts the scheduler."""
        self._commands += 1
        self.machine(words[0]).command(Restart(self._commands, "it has new arguments"))

    def _drain(self, words: list[str], *, drained: bool) -> None:
        self._commands += 1
        self.machine(words[0]).command(
            Drain(self._commands, drained, "maintenance", force="force" in words)
        )


COMMANDS: dict[str, Callable[[Script, list[str]], None]] = {
    method.__name__.replace("_", "-"): method
    for method in (
        Script.pool,
        Script.run,
        Script.status,
        Script.trial,
        Script.excused,
        Script.power_on,
        Script.power_off,
        Script.kill,
        Script.pause,
        Script.resume,
        Script.stop,
        Script.start,
        Script.wipe,
        Script.restore,
        Script.configure,
        Script.reload,
        Script.disk_full,
        Script.no_tree,
        Script.foreign,
        Script.activation,
        Script.replica,
        Script.state,
        Script.disk_works,
        Script.disk_stalls,
        Script.unkillable,
        Script.ignore_sigterm,
        Script.break_exec,
        Script.mend_exec,
        Script.hang,
        Script.action,
        Script.drift,
        Script.set_clock,
        Script.cut,
        Script.cut_link,
        Script.one_way,
        Script.heal,
        Script.drop_notices,
        Script.network,
        Script.files_hang,
        Script.mount,
        Script.older_lock,
        Script.on,
        Script.clone,
        Script.twin,
        Script.reinstall,
        Script.readiness,
        Script.make_way,
        Script.handover,
        Script.drain,
        Script.undrain,
        Script.retry,
        Script.members,
        Script.hold,
        Script.free,
        Script.force,
        Script.restart,
    )
}


def replay(text: str) -> str:
    """The script with every recorded answer replaced by what happened this time."""
    script = Script()
    out: list[str] = []
    for prose, command in blocks(text):
        out += prose
        if command:
            out += [command, RULE, *(script.obey(command) or ["(nothing)"]), ""]
    return "\n".join(out).rstrip() + "\n"


def blocks(text: str) -> Iterator[tuple[list[str], str]]:
    """Yield (comment lines, command); recorded answers are skipped."""
    prose: list[str] = []
    answer = False
    for line in [*text.splitlines(), ""]:
        if answer:
            answer = bool(line)
        elif line.startswith("#") or not line:
            prose.append(line)
        elif line == RULE:
            answer = True
        else:
            yield prose, line
            prose = []
    yield prose[:-1], ""


def difference(path: Path) -> str:
    """Return the diff between the recorded log and today's, or "" if they are equal."""
    recorded = path.read_text()
    today = replay(recorded)
    lines = difflib.unified_diff(
        recorded.splitlines(), today.splitlines(), "recorded", "today", lineterm="", n=2
    )
    return "\n".join(lines)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulator.trace", description=__doc__)
    parser.add_argument("--record", action="store_true", help="write what it says today")
    parser.add_argument("files", nargs="+", type=Path)
    options = parser.parse_args()
    different = False
    for path in options.files:
        found = difference(path)
        different |= bool(found)
        if found:
            print(f"{path}:\n{found}\n")
        if options.record:
            path.write_text(replay(path.read_text()))
    return 0 if options.record else int(different)


if __name__ == "__main__":
    sys.exit(main())
