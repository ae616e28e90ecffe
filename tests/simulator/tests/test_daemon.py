"""The simulated daemon, in cases that the commands of a trace cannot set up or show."""

from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ControlleeState, Name
from tests.simulator.trace import Script


def test_the_supervisors_report_ends_the_daemons_wait_for_a_killed_init() -> None:
    """As in had/supervision/client.py, the member must be fit to lead afterwards."""
    script = Script()
    script.obey("pool 3 majority")
    world = script.world
    world.faults = replace(world.faults, pipe_ms=(2, 2), kill_ms=(8, 8))
    machine = world.machines[Name("cm1")]
    while world.leaders() != [machine.name]:
        script.obey("run 1ms")
    script.obey("pause cm1 daemon supervisor")  # The start is on its way.
    script.obey("run 3s")
    script.obey("resume cm1")
    script.obey("run 1s")
    assert world.counters["inits killed by the daemon"] == 1
    assert machine.daemon is not None
    state = machine.daemon.state
    assert state.controllee.state is ControlleeState.STOPPED
    assert state.fitness.leftover == ""
    assert state.secret_hash


def test_a_leader_stores_that_it_has_led() -> None:
    """After a power cut of all members, the old leader's vote must report this leadership."""
    script = Script()
    script.obey("pool 3 majority")
    script.obey("run 10s")
    machine = script.world.machines[Name("cm1")]
    record, _ = machine.disk.found()
    assert record is not None
    assert machine.daemon is not None
    assert record.led == machine.daemon.state.term > 0
