"""Which slots and jobs a new schedd reports as stuck. The stand-ins print what the tools print."""

import re

import pytest

from hadelect.net.wire import fit_warnings
from hadelect.schedulers.htcondor.leftovers import WATCHED_SECONDS, Leftovers
from hadelect.schedulers.htcondor.tools import Tools
from hadelect.schedulers.service import Fate, Loss
from tests.schedulers.condor_tools import install_tool

START = 1_800_000_000
# Each collector has two files. For cm1, the file `cm1` has the old claims, and `cm1-newer` has the
# slots that have changed. The file `startd` has the slots that the execute node itself lists.
DIRECT = '[ $1 != -direct ] || exec cat "$HOME/$2"'
STATUS = 'case $4 in member*) cat "$HOME/$2-newer";; *) cat "$HOME/$2";; esac'
CLAIMED = 'echo "$rows" | sed "/Preempting/!s/$/ Claimed/; s/$/ startd/"'
QUEUE = 'case $5 in RemoteHost) cat "$HOME/leaving";; *) sed "s/$/ alice/" "$HOME/queue";; esac'


class StandInCondor:
    def __init__(self, home):
        self.home, self.leftovers = home, Leftovers(START)
        install_tool(home, "condor_config_val", "echo ha@")
        install_tool(home, "condor_status", f"{DIRECT}; rows=$({STATUS}) || exit; {CLAIMED}")
        install_tool(home, "condor_q", QUEUE)
        self.write(queue="", leaving="", cm1="", cm2="", cm1_newer="", cm2_newer="")

    def write(self, **files):
        for name, text in files.items():
            (self.home / name.replace("_", "-")).write_text(text)

    def find_stuck(self, age=1):
        """Check once, `age` seconds after the start. Return the slots or jobs of each fault."""
        tools = Tools([f"{self.home}/condor_schedd"], {"HOME": str(self.home), "PATH": "/bin"})
        self.leftovers.look(tools, ["cm1", "cm2"], "10.0.0.100:9615", START + age)
        texts = [one.text for one in self.leftovers.obstacles]
        assert all(f"<= {START}" in text for text in texts), "a command would hit newer jobs"
        return [re.search(r"(?<=-pool ).*?(?= -constraint)|(?<=: ).*?(?=\))", t)[0] for t in texts]


@pytest.fixture
def pool(tmp_path):
    return StandInCondor(tmp_path)


def test_an_idle_claim_and_the_run_of_a_lost_job_are_named_at_the_second_check(pool):
    pool.write(
        cm2="idle undefined\nlost 9.0\nagain 6.0\nknown 5.0\nnew 7.0\n",
        queue=f"5.0 {START - 9} undefined t\n6.0 {START + 5} undefined s\n7.0 {START + 5} 0 new",
    )
    assert pool.find_stuck() == []
    assert pool.find_stuck() == ["cm2 again idle lost"]
    pool.write(cm2="")
    assert pool.find_stuck() == []


def test_a_preempting_slot_is_named_unless_a_job_of_the_queue_may_be_saving_its_work(pool):
    slots = "lost 9.0 Preempting\nevicted 5.0 Preempting\nheld 6.0 Preempting\n"
    pool.write(cm2=slots, queue=f"5.0 {START - 9} undefined t\n", leaving="6.0 undefined\n")
    assert [pool.find_stuck(), pool.find_stuck()] == [[], ["cm2 lost"]]


def test_the_slot_of_a_held_job_is_named_only_when_the_schedd_has_left_it(pool):
    pool.write(cm2="saves 5.0\nleft 6.0\n", leaving="5.0 saves\n6.0 undefined\n")
    assert [pool.find_stuck(), pool.find_stuck()] == [[], ["cm2 left"]]


def test_a_slot_is_not_named_if_another_collector_has_a_newer_claim(pool):
    pool.write(cm1="stale 9.0\n", cm2_newer="stale 77.0\n")
    assert pool.find_stuck() == pool.find_stuck() == []


@pytest.mark.parametrize("in_cm2", ["", "ended 8.0\n"], ids=["in one collector", "in both"])
def test_a_listed_slot_is_not_named_if_its_startd_has_ended_it(pool, in_cm2):
    """A collector that was cut off does not learn that a dynamic slot has ended."""
    pool.write(cm1="ended 8.0\nlost 9.0\n", cm2=in_cm2, startd="slot1\nlost\n")
    assert [pool.find_stuck(), pool.find_stuck()] == [[], ["cm1 lost"]]
    (pool.home / "startd").unlink()
    assert pool.find_stuck() == ["cm1 lost"]


def test_a_startd_that_lists_no_slot_proves_nothing(pool):
    pool.write(cm1="lost 9.0\n", startd="")
    assert [pool.find_stuck(), pool.find_stuck()] == [[], ["cm1 lost"]]


def test_a_slot_is_named_without_one_collector_but_not_without_the_schedd(pool):
    pool.write(cm2="lost 9.0\n")
    (pool.home / "cm1").unlink()
    assert [pool.find_stuck(), pool.find_stuck()][1] == ["cm2 lost"]
    (pool.home / "queue").unlink()
    assert pool.find_stuck() == []


def test_a_check_without_any_collector_does_not_end_the_watch(pool):
    pool.write(cm2="lost 9.0\n")
    pool.find_stuck()
    for name in ("cm1", "cm2"):
        (pool.home / name).unlink()
    pool.find_stuck(WATCHED_SECONDS + 1)
    pool.write(cm2="lost 9.0\n")
    assert pool.find_stuck(WATCHED_SECONDS + 2) == ["cm2 lost"]


def test_the_command_for_many_slots_is_not_cut_on_its_way_to_the_other_members(pool):
    pool.write(cm2="".join(f"slot1_{n}@node003.cluster.example.org 9.0\n" for n in range(99)))
    assert [pool.find_stuck(), pool.find_stuck()][1]
    text = f"on {'h' * 64}:51450: {pool.leftovers.obstacles[0].text}"
    assert fit_warnings([text]) == (text,)
    assert f"frees {text.count('@node003')} of them" in text


def test_only_a_job_that_fails_to_reconnect_soon_after_the_start_is_named(pool):
    pool.write(queue=f"5.0 {START - 9} 3 a\n6.0 {START - 9} 1 b\n7.0 {START + 9} 4 c\n")
    pool.find_stuck()
    pool.write(queue=f"5.0 {START - 9} 9 a\n6.0 {START - 9} 9 b\n")
    for _ in range(2):
        assert pool.find_stuck(WATCHED_SECONDS + 1) == ["5.0"]


def test_stuck_jobs_are_held_because_they_may_have_ended_or_been_removed(pool):
    pool.write(queue="".join(f"2000000000.{n} {START - 9} 3 a\n" for n in range(1000, 1099)))
    assert [pool.find_stuck(), pool.find_stuck()][1]
    text = f"on {'h' * 64}:51450: {pool.leftovers.obstacles[0].text}"
    assert re.findall(r"condor_\w+", text) == ["condor_hold"]
    assert fit_warnings([text]) == (text,)


def test_after_a_loss_status_points_to_lost_which_holds_jobs_before_it_frees_slots(pool):
    pool.leftovers.loss = Loss(START, 9, 99)
    pool.write(queue=f"5.0 {START - 9} 3 a\n", cm2="lost 9.0\n")
    assert pool.find_stuck() == pool.find_stuck() == []
    survey = pool.leftovers.survey(START + 1)
    assert [(job.name, job.user, job.fate) for job in survey.jobs] == [("5.0", "alice", Fate.STUCK)]
    assert re.findall(r"condor_(hold|vacate)", "".join(survey.commands)) == ["hold", "vacate"]
    told = "".join(one.text for one in pool.leftovers.obstacles)
    assert re.findall("`(.*?)`", told) == ["hadelect lost"] * 2


def test_the_slot_of_a_stuck_job_is_named_even_if_the_job_is_held_late(pool):
    pool.write(queue=f"5.0 {START - 9} 3 a\n", cm2="a 5.0\n")
    pool.find_stuck()
    pool.write(queue="")
    assert [pool.find_stuck(WATCHED_SECONDS + age) for age in (1, 2)] == [[], ["cm2 a"]]
