"""`hadelect member`: what is sent to the members, and what an administrator reads."""

from collections.abc import Sequence

import pytest

from hadelect import __version__
from hadelect.pb.control_pb2 import (
    Agreement,
    ChangeMembersRequest,
    CommandReply,
    HandoverRequest,
    PoolProposal,
    StatusReply,
)
from tests.cli.conftest import Terminal
from tests.cli.stand_in_members import StandInMember, StandInPool, leader_row, row, view
from tests.support.ports import free_ports

LEASE = 3.0


def proposal(
    members: Sequence[str], witnesses: Sequence[str] = (), lease: float = LEASE
) -> PoolProposal:
    return PoolProposal(members=members, witnesses=witnesses, lease_seconds=lease)


def status(
    by: str, now: PoolProposal, file: PoolProposal | None = None, leader: int = 0, **more: object
) -> StatusReply:
    """Return the status of `by`. The agreed list is `now`, and the configured list is `file`."""
    count = len(now.members)
    rows = [(leader_row if i == leader else row)(m, count - i) for i, m in enumerate(now.members)]
    rows += [row(name, None) for name in now.witnesses]
    for each in rows:
        each.version = __version__
    agreed = Agreement(term=7, number=4, now=now, file=file or now)
    return view(by, rows, agreed=agreed, **more)


class AgreedMembers:
    """Members that agree on a list, and take each change at once. The first one is the local one.

    Their hosts are 127.0.0.1, 127.0.0.2, …, and all have one port, as in a real pool.
    """

    def __init__(self, pool: StandInPool) -> None:
        (self.port,) = free_ports(1)
        pool.names = self.names = [f"127.0.0.{n}:{self.port}" for n in range(1, 5)]
        self.pool = pool
        self.files: dict[str, PoolProposal] = {}
        self.now = proposal(self.names[:3])
        self.write(self.now)
        self.local = pool.start_local(self.status(self.names[0]))
        self.local.on_change = self.apply_change
        self.remote: dict[str, StandInMember] = {}

    def status(self, by: str, leader: int = 0) -> StatusReply:
        return status(by, self.now, self.files.get(by), leader)

    def set_lists(
        self, members: Sequence[str], witnesses: Sequence[str] = (), leader: int = 0
    ) -> None:
        self.now = proposal(members, witnesses)
        self.local.change(self.status(self.names[0], leader))

    def start_all(self, **files: PoolProposal) -> None:
        """Start all four members. The argument `m2` gives the second member's file, and so on."""
        self.files = {self.names[int(key[1:]) - 1]: file for key, file in files.items()}
        for place, name in enumerate(self.names):
            self.remote[name] = self.pool.start_remote(place, self.status(name))

    def write(self, file: PoolProposal) -> None:
        """Write these settings into the local member's file."""
        with self.pool.config.open("a") as out:
            out.write(f"HAD_LIST = {', '.join(file.members)}\n")
            out.write(f"HAD_WITNESS_LIST = {', '.join(file.witnesses)}\n")
            out.write(f"HAD_LEASE_DURATION = {file.lease_seconds}\n")

    def apply_change(self, asked: ChangeMembersRequest) -> CommandReply:
        if not asked.dry_run:
            self.set_lists(asked.members, asked.witnesses)
        return CommandReply(ok=True, text="as you say")

    @property
    def asked(self) -> ChangeMembersRequest:
        """The only request that the local member has received."""
        (request,) = self.local.asked
        assert isinstance(request, ChangeMembersRequest)
        return request


@pytest.fixture
def agreed(pool: StandInPool) -> AgreedMembers:
    return AgreedMembers(pool)


# --- list ----------------------------------------------------------------------------------------


def test_list_shows_the_agreed_members_and_exits_0_if_all_files_match(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, three, _ = agreed.names
    agreed.set_lists([one, two], [three])
    agreed.start_all()
    answer = hadelect("member list")
    assert answer.code == 0, answer.out
    assert answer.out.splitlines() == [
        "list 4; lease 3 s",
        f"{'MEMBER':<{len(one)}}  PRIORITY  VOTES  ITS FILE",
        f"{one}  2         yes    the same",
        f"{two}  1         yes    the same",
        f"{three}  witness   yes    the same",
    ]
    told = hadelect("member list", "--format", "json").json
    rows = told.pop("members")
    assert told == {"number": 4, "term": 7, "changing": False, "lease_seconds": 3.0}
    assert rows[2] == {
        "member": three,
        "priority": None,
        "votes": True,
        "reachable": True,
        "file": "the same",
    }


def test_list_says_how_each_file_differs(agreed: AgreedMembers, hadelect: Terminal) -> None:
    one, two, three, four = agreed.names
    agreed.now = proposal([one, two, three, four])
    agreed.start_all(
        m1=proposal([two, one, three, four]),
        m2=proposal([one, two, "127.0.0.9:1"], lease=5),
        m3=proposal([one, two, three, four], lease=5),
    )
    agreed.local.change(agreed.status(one))
    agreed.pool.kill(agreed.remote[four])
    answer = hadelect("member list", "--format", "json")
    assert answer.code == 1
    assert [each["file"] for each in answer.json["members"]] == [
        f"another order: {two} {one} {three} {four}",
        f"lacks {three} {four}, also has 127.0.0.9:1, HAD_LEASE_DURATION = 5",
        "HAD_LEASE_DURATION = 5",
        "not seen",
    ]


def test_list_on_a_machine_that_is_no_member_shows_a_members_answer(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    """No member talks to such a machine, so its own status shows all members as unreachable."""
    one, *others = agreed.names
    agreed.now = proposal(others)
    agreed.start_all()
    deaf = agreed.status(one)
    for each in deaf.members:
        each.reachable = False
    agreed.local.change(deaf)
    answer = hadelect("member list")
    assert f"{one} is not a member of this pool" in answer.err
    assert [line.split()[2] for line in answer.out.splitlines()[2:]] == ["yes"] * 3


# --- add, remove, replace ------------------------------------------------------------------------


def test_add_sends_the_whole_new_list_and_names_the_files_to_correct(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, three, _ = agreed.names
    agreed.set_lists([one, two])
    agreed.start_all(m2=proposal([one, two, three]), m3=proposal([one, two, three]))
    answer = hadelect("member add", three, "--reason", "one more")
    assert answer.code == 0, answer.err
    asked = agreed.asked
    assert (list(asked.members), list(asked.witnesses)) == ([one, two, three], [])
    assert (asked.seen_term, asked.seen_number, asked.lease_seconds) == (7, 4, 0)
    assert (asked.force, asked.dry_run) == (False, False)
    assert (asked.reason, asked.operator) == ("one more", "alice")
    assert answer.out.splitlines() == [
        "as you say",
        "failures that the pool survives: 1",
        f"write this on {one}, then type `hadelect reload` there:",
        f"  HAD_LIST = {one}, {two}, {three}",
    ]


@pytest.mark.parametrize(
    "words, members, witnesses",
    [
        ("add 127.0.0.4", "1 2 4", "3"),
        ("add 127.0.0.4 --before 127.0.0.2", "1 4 2", "3"),
        ("add 127.0.0.4 --witness", "1 2", "3 4"),
        ("add 127.0.0.4 --witness --before 127.0.0.3", "1 2", "4 3"),
        ("remove 127.0.0.2", "1", "3"),
        ("remove 127.0.0.3", "1 2", ""),
        ("replace 127.0.0.2 127.0.0.4", "1 4", "3"),
        ("replace 127.0.0.3 127.0.0.4", "1 2", "4"),
    ],
)
def test_a_change_keeps_the_order_of_the_other_members(
    agreed: AgreedMembers, hadelect: Terminal, words: str, members: str, witnesses: str
) -> None:
    one, two, three, _ = agreed.names
    agreed.set_lists([one, two], [three])
    agreed.start_all()
    answer = hadelect(f"member {words}", "--dry-run", "--format", "json")
    assert (answer.code, answer.json["text"]) == (0, "as you say")
    asked = agreed.asked
    assert asked.dry_run
    for sent, wanted in ((asked.members, members), (asked.witnesses, witnesses)):
        assert list(sent) == [agreed.names[int(place) - 1] for place in wanted.split()]


def test_a_host_without_a_port_gets_the_common_port_of_the_members(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    answer = hadelect("member add localhost --force --dry-run")
    assert answer.code == 0, answer.err
    assert agreed.asked.members[-1] == f"localhost:{agreed.port}"
    assert agreed.asked.force
    survives = f"0 now (no answer from localhost:{agreed.port}); when all run: 1"
    assert answer.out.splitlines()[1:] == [f"failures that the pool survives: {survives}"]


def test_a_host_without_a_port_is_refused_if_the_members_ports_differ(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    agreed.set_lists([agreed.names[0], "127.0.0.2:1"])
    answer = hadelect("member add cm4")
    assert answer.code == 1
    assert "add the port: cm4:" in answer.err
    assert agreed.local.asked == []


@pytest.mark.parametrize("told", ["127.0.0.3:41452", ""])
def test_the_advised_replication_list_has_the_new_members_port_only_if_it_is_known(
    agreed: AgreedMembers, hadelect: Terminal, told: str
) -> None:
    one, two, three, _ = agreed.names
    with agreed.pool.config.open("a") as file:
        daemons = "127.0.0.1:41450, 127.0.0.2:41451"
        file.write(f"HAD_LIST = {one}, {two}\nHAD_USE_REPLICATION = true\nSTATE_FILE = /tmp\n")
        file.write(f"REPLICATION_LIST = {daemons}\n")
    agreed.set_lists([one, two])
    agreed.start_all()
    agreed.remote[three].says.replication = told
    lines = hadelect("member add", three, "--reason", "one more").out.splitlines()
    assert f"  REPLICATION_LIST = {daemons}, {told or '127.0.0.3:PORT'}" in lines
    assert (f"  # PORT is not known: see REPLICATION_LIST on {three}" in lines) == (not told)


@pytest.mark.usefixtures("with_units")
def test_removing_the_last_witness_advises_to_stop_it_and_to_empty_the_list(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, three, _ = agreed.names
    agreed.set_lists([one, two], [three])
    agreed.start_all()
    answer = hadelect("member remove", three)
    assert answer.code == 0, answer.err
    assert answer.out.splitlines()[2:] == [
        (
            "run `systemctl disable --now hadelect-had hadelect-replication`"
            " on each machine that has left the pool:"
            f" {three}"
        ),
        f"write this on {one} {two}, then type `hadelect reload` there:",
        f"  HAD_LIST = {one}, {two}",
        "  HAD_WITNESS_LIST =",
    ]


@pytest.mark.parametrize(
    ("option", "typed", "is_done"),
    [("", "", True), ("", "y\n", True), ("", "\n", False), ("--yes", "n\n", True)],
    ids=["a script", "the user agrees", "the user does not agree", "--yes"],
)
def test_a_removal_that_leaves_two_voters_warns_first(
    agreed: AgreedMembers, hadelect: Terminal, option: str, typed: str, is_done: bool
) -> None:
    one, two, three, _ = agreed.names
    answer = hadelect(f"member remove {option}", three, typed=typed)
    assert f"the scheduler stops if either {one} or {two} fails" in answer.err
    assert (answer.code == 0, bool(agreed.local.asked)) == (is_done, is_done)


def test_the_last_member_must_correct_its_file_at_once(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, *_ = agreed.names
    agreed.set_lists([one], [two])
    assert "correct hadelect.conf now" in hadelect("member remove", two, typed="n\n").err


def test_the_json_of_a_change_has_all_that_the_text_says(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, three, four = agreed.names
    agreed.now = proposal(agreed.names)
    agreed.start_all(m2=proposal([one, two, three]))
    before = agreed.status(one)
    before.members[2].reachable = False
    agreed.local.change(before)
    assert hadelect("member remove", four, "--format", "json").json == {
        "ok": True,
        "text": "as you say",
        "leader": None,
        "late": False,
        "dry_run": False,
        "changed": True,
        "members": [one, two, three],
        "witnesses": [],
        "survives": 1,
        "survives_now": 0,
        "unreachable": [three],
        "stop_on": [four],
        "write_on": [one, three],
        "write": [f"HAD_LIST = {one}, {two}, {three}"],
    }


def test_an_unknown_result_is_reported_neither_as_refused_nor_as_unchanged(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    agreed.local.on_change = lambda _: CommandReply(text="not known", late=True)
    assert hadelect("member remove 127.0.0.2").err.endswith("\nhadelect: not known\n")
    assert hadelect("member remove 127.0.0.2 --format json").json["changed"] is None


@pytest.mark.full
@pytest.mark.parametrize("words", ["add 127.0.0.4", "replace 127.0.0.2 127.0.0.4"])
def test_a_dry_run_is_refused_if_the_new_machine_does_not_answer(
    agreed: AgreedMembers, hadelect: Terminal, words: str
) -> None:
    answer = hadelect(f"member {words} --dry-run")
    assert answer.code == 1
    assert f"refused: no answer from {agreed.names[3]} (connection refused" in answer.err


@pytest.mark.parametrize("why", ["to 0.8.0 first", "HAD_POOL", "names no member", "--witness"])
def test_a_machine_that_does_not_fit_is_refused_even_with_force(
    agreed: AgreedMembers, hadelect: Terminal, why: str
) -> None:
    *old, new = agreed.names
    says = {
        "to 0.8.0 first": view(new, [row(name, 0, version="0.7.0") for name in agreed.names]),
        "HAD_POOL": status(new, agreed.now, pool="another"),
        "names no member": status(new, proposal([new])),
        "--witness": status(new, agreed.now, proposal(old, [new])),
    }
    agreed.pool.start_remote(3, says[why])
    answer = hadelect("member add --force", new)
    assert answer.code == 1
    assert why in answer.err
    assert agreed.local.asked == []


# --- A leader that is to leave -------------------------------------------------------------------


def test_a_leader_that_is_removed_hands_over_first(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, three, _ = agreed.names

    def move(_: HandoverRequest) -> CommandReply:
        agreed.local.change(agreed.status(one, leader=1))
        return CommandReply(ok=True, leader=two)

    agreed.local.on_handover = move
    answer = hadelect("member remove", one, "--reason", "sold", "--format", "json")
    assert answer.code == 0, answer.err
    rehearsal, handover, change = agreed.local.asked
    assert isinstance(rehearsal, ChangeMembersRequest)
    assert rehearsal.dry_run
    assert isinstance(handover, HandoverRequest)
    assert isinstance(change, ChangeMembersRequest)
    assert (handover.to, handover.operator, handover.dry_run) == (two, "alice", False)
    assert handover.reason == f"{one} is removed: sold"
    assert (list(change.members), change.dry_run) == ([two, three], False)


def test_a_leader_that_cannot_hand_over_stays(agreed: AgreedMembers, hadelect: Terminal) -> None:
    one, two, *_ = agreed.names
    agreed.local.on_handover = lambda _: CommandReply(ok=False, text="its copy is too old")
    answer = hadelect("member remove", one)
    assert answer.code == 1
    assert answer.err.endswith(
        f"hadelect: refused: its copy is too old; this command did not remove {one}\n"
    )
    agreed.set_lists([one])
    agreed.start_all()
    answer = hadelect("member replace", one, two)
    assert answer.code == 1
    assert f"{one} leads, and no head node that stays can take its place" in answer.err
    assert not changes(agreed)


def test_a_change_that_is_refused_moves_nobody(agreed: AgreedMembers, hadelect: Terminal) -> None:
    """The command tries the change as a dry run before the leader hands over."""
    agreed.local.on_change = lambda _: CommandReply(ok=False, text="cm2 runs 0.1.0")
    answer = hadelect("member remove", agreed.names[0])
    assert (answer.code, answer.err.splitlines()[-1]) == (1, "hadelect: refused: cm2 runs 0.1.0")
    assert agreed.asked.dry_run


def test_a_dry_run_of_removing_the_leader_announces_the_handover_and_changes_nothing(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one = agreed.names[0]
    agreed.local.on_handover = lambda asked: CommandReply(ok=asked.dry_run, text="would move")
    answer = hadelect("member remove", one, "--dry-run")
    assert answer.code == 0, answer.err
    assert answer.out.splitlines()[0] == f"would move, then remove {one}"
    assert not changes(agreed)


def changes(agreed: AgreedMembers) -> list[ChangeMembersRequest]:
    """Return the requests for a change that were no dry runs."""
    asked = [each for each in agreed.local.asked if isinstance(each, ChangeMembersRequest)]
    return [each for each in asked if not each.dry_run]


# --- apply ---------------------------------------------------------------------------------------


def test_apply_sends_the_lists_and_the_lease_of_the_local_file(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, _, four = agreed.names
    agreed.files = {one: proposal([two, one], [four], lease=5)}
    agreed.local.change(agreed.status(one))
    agreed.write(agreed.files[one])
    agreed.pool.start_remote(3, agreed.status(four))
    answer = hadelect("member apply", "--format", "json")
    assert answer.code == 0, answer.err
    asked = agreed.asked
    assert (list(asked.members), list(asked.witnesses)) == ([two, one], [four])
    assert asked.lease_seconds == 5


def test_apply_with_nothing_to_do_sends_nothing_and_exits_0(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    """A script must be able to run the command twice."""
    agreed.write(agreed.now)
    answer = hadelect("member apply")
    assert (answer.code, answer.out) == (0, "the pool has these members and this lease already\n")
    told = hadelect("member apply", "--format", "json").json
    assert (told["ok"], told["changed"]) == (True, False)
    assert agreed.local.asked == []


@pytest.mark.parametrize("count, lease", [(3, LEASE), (2, 5.0)])
def test_apply_needs_a_reload_after_the_file_has_changed(
    agreed: AgreedMembers, hadelect: Terminal, count: int, lease: float
) -> None:
    """Otherwise `apply` would use the old list, and might remove a member that the file lists."""
    one = agreed.names[0]
    agreed.files = {one: proposal(agreed.names[:2])}
    agreed.local.change(agreed.status(one))
    agreed.write(proposal(agreed.names[:count], lease=lease))
    answer = hadelect("member apply")
    assert answer.code == 1
    assert "type `hadelect reload` first" in answer.err
    assert agreed.local.asked == []


# --- force ---------------------------------------------------------------------------------------


def test_force_sends_only_the_lost_members_and_prints_the_new_had_list(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, two, three, _ = agreed.names
    answer = hadelect("member force", "--lost", two, "--lost", "127.0.0.3", "--reason", "fire")
    assert answer.code == 0
    assert answer.out.startswith("as you say\n")
    assert "HAD refuses to start after the next reboot" in answer.err
    assert f"  HAD_LIST = {one}\n" in answer.out
    asked = agreed.asked
    assert (list(asked.lost), list(asked.members)) == ([two, three], [])
    assert (asked.reason, asked.operator) == ("fire", "alice")


def test_force_without_lost_asks_for_the_names(agreed: AgreedMembers, hadelect: Terminal) -> None:
    one, two, three, _ = agreed.names
    now = agreed.status(one)
    for each in now.members[1:]:
        each.reachable = False
    agreed.local.change(now)
    answer = hadelect("member force", "--reason", "fire", typed=f"{two}, {three}\n")
    assert answer.code == 0, answer.err
    assert f"members that do not answer: {two} {three}\n" in answer.err
    assert list(agreed.asked.lost) == [two, three]


def test_force_without_a_terminal_names_the_option_lost(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    answer = hadelect("member force", "--reason", "fire")
    assert answer.code == 1
    assert "--lost MEMBER" in answer.err
    assert agreed.local.asked == []


def test_a_dry_run_of_force_advises_no_change_of_the_files(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    answer = hadelect("member force --dry-run --reason fire", "--lost", agreed.names[1])
    assert answer.code == 0, answer.err
    assert agreed.asked.dry_run
    assert "write this" not in answer.out


def test_force_needs_a_reason(agreed: AgreedMembers, hadelect: Terminal) -> None:
    assert "--reason" in hadelect("member force", "--lost", agreed.names[1]).err
    assert agreed.local.asked == []


# --- Refusals ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "words, why",
    [
        (["remove", "127.0.0.9"], "127.0.0.9 is not a member; name one of 127.0.0.1:"),
        (["replace", "127.0.0.9", "127.0.0.4"], "127.0.0.9 is not a member"),
        (["add", "127.0.0.2"], "is a member already"),
        (["replace", "127.0.0.3", "127.0.0.2"], "is a member already"),
        (["add", "127.0.0.4", "--before", "127.0.0.9"], "127.0.0.9 is not a member"),
        (["add", "127.0.0.4", "--witness", "--before", "127.0.0.1"], "is not a witness"),
        (["add", "cm4:0"], "with a port of 1 to 65535"),
        (["add", "cm4:70000"], "with a port of 1 to 65535"),
        (["add", "127.0.0.400"], "is not an IP address"),
        (["add", "::1"], "put an IPv6 address in []"),
        (["add", ""], "is not HOST:PORT"),
        (["add", "cm4,cm5"], "is not HOST:PORT"),
        (["add", "cm\x1b[2J4:1"], r"cm\x1b[2J4:1 is not HOST:PORT"),
        (["add", "cm4\n:1"], r"cm4\n:1 is not HOST:PORT"),
        (["remove", "cm\x1b[2J"], r"cm\x1b[2J is not a member"),
        (["force", "--reason", "x", "--lost", "c\x07m"], r"c\x07m is not a member"),
    ],
)
def test_a_wrong_name_is_refused_in_one_printable_line_and_nothing_is_sent(
    agreed: AgreedMembers, hadelect: Terminal, words: list[str], why: str
) -> None:
    command, *arguments = words
    answer = hadelect(f"member {command}", *arguments)
    assert answer.code == 1
    assert why in answer.err
    assert answer.err.count("\n") == 1
    assert answer.err[:-1].isprintable()
    told = hadelect(f"member {command}", *arguments, "--format", "json")
    assert (told.code, told.json["ok"]) == (1, False)
    assert agreed.local.asked == []


@pytest.mark.parametrize(
    "words", ["add 127.0.0.4", "remove 127.0.0.2", "replace 127.0.0.2 127.0.0.4"]
)
def test_a_refusal_prints_the_leaders_reason_and_exits_1(
    agreed: AgreedMembers, hadelect: Terminal, words: str
) -> None:
    agreed.local.on_change = lambda _: CommandReply(ok=False, text="cm2 runs 0.1.0\x1b[2J")
    agreed.start_all()
    answer = hadelect(f"member {words}")
    assert (answer.code, answer.out) == (1, "")
    assert answer.err.endswith("hadelect: refused: cm2 runs 0.1.0\\x1b[2J\n")
    told = hadelect(f"member {words}", "--format", "json")
    assert (told.code, told.json["ok"], told.json["text"]) == (1, False, "cm2 runs 0.1.0\x1b[2J")


ALL = ["list", "add cm4", "remove cm4", "replace cm3 cm4", "apply", "force --reason x --lost cm4"]


@pytest.mark.parametrize("words", ALL)
@pytest.mark.usefixtures("with_units")
def test_without_a_local_member_each_command_exits_3_with_advice(
    hadelect: Terminal, words: str
) -> None:
    answer = hadelect(f"member {words}")
    assert answer.code == 3
    assert "no member runs here" in answer.err
    assert "`systemctl start hadelect-had` there" in answer.err


@pytest.mark.parametrize("words", ALL)
def test_before_the_first_leader_each_command_says_that_had_list_still_applies(
    pool: StandInPool, hadelect: Terminal, words: str
) -> None:
    pool.start_local(view(pool.names[0], [row(name, 0) for name in pool.names]))
    answer = hadelect(f"member {words}")
    assert answer.code == 1
    assert (
        "has had no leader yet, so the members still use HAD_LIST from their hadelect.conf"
        in answer.err
    )


def test_handover_accepts_a_new_member_that_the_local_file_does_not_list_yet(
    agreed: AgreedMembers, hadelect: Terminal
) -> None:
    one, new = agreed.names[0], "127.0.0.9:51450"
    agreed.set_lists([one, new])
    agreed.start_all()
    hadelect("handover", "--dry-run", "--to", "127.0.0.9")
    assert [asked.to for asked in agreed.local.asked] == [new]
    answer = hadelect("handover", "--to", "127.0.0.8")
    assert f"127.0.0.8 is not a member of this pool; name one of {one}, {new}" in answer.err
