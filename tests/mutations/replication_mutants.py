"""Single faults of replication, as each referee of the simulator is there to see."""

from tests.mutations.mutant import Mutant, replicated, story, test

POWER_CUT = "replication/test_killed.py::test_what_is_said_to_be_there_survives_a_power_cut"

REPLICATION = (
    Mutant(
        "a copy of what was there before is used",
        "replication/snapshot.py",
        "        if self.early_copies is not None:\n            self.early_copies.drop(spot)\n",
        "        if self.early_copies is not None:\n",
        "a version whose shadow is not what its digests say",
        test("replication/test_early_copies.py::test_it_changes_meanwhile"),
    ),
    Mutant(
        "a line that lost is not kept aside",
        "core/replication/lines.py",
        "    if not contains(line, state.held):\n",
        "    if mine is None:\n",
        "what one side of a split brain wrote is nowhere any more",
        replicated(10),
    ),
    Mutant(
        "a flush is confirmed by nobody",
        "core/replication/had_requests.py",
        "    if state.held is None or wanted in holders or (wanted is None and holders):\n",
        "    if state.held is None or state.held:\n",
        "the successor starts without what the old leader wrote last",
        test("core/replication/test_preparing.py::test_a_flush_waits_for_its_successor"),
    ),
    Mutant(
        "a planned move goes to who cannot have the last changes",
        "core/replica_gate.py",
        "    if because := no_link(rules, state, to):\n",
        '    if because := "":\n',
        "the last changes are lost, and the handover reports success",
        story("state_daemons_apart"),
    ),
    Mutant(
        "whoever holds something is good enough",
        "core/replication/lines.py",
        "        if newer(theirs.version, mine) or mends:\n",
        "        if mine is None:\n",
        "copies never follow their leader",
        replicated(0, 1),
    ),
    Mutant(
        "only a leader has something to give",
        "core/replication/lines.py",
        "        if peer.up and peer.advert and state.now",
        "        if peer.up and peer.advert and peer.advert.leads and state.now",
        "a winner starts on its old copy beside a member that has the newest",
        replicated(10),
    ),
    Mutant(
        "a stranger's write to a copy comes before what a later leader wrote",
        "core/replication/work.py",
        " and not overtaken\n",
        "\n",
        "the newest state, whole on this disk, is written over by it",
        test(
            "core/replication/test_preparing.py"
            "::test_what_a_later_leader_wrote_is_here_though_somebody_wrote_to_the_copy"
        ),
    ),
    Mutant(
        "a restore waits for the end of a leadership",
        "core/replication/policy.py",
        ".then(drop_waiting_restore)",
        "",
        "all that was written in that leadership is taken back",
        test(
            "core/replication/test_preparing.py::test_restore_that_waited_when_a_controllee_started"
        ),
    ),
    Mutant(
        "a winner waits for nobody",
        "core/replication/had_requests.py",
        "    if state.now >= preparing.until:\n        return False\n",
        "    return False\n",
        "more is lost than was said: who still looks at its files has the newest",
        test("core/replication/test_preparing.py::test_a_winner_waits_for_who_is_still_looking"),
    ),
    Mutant(
        "an old leader speaks of its files, not of what it holds",
        "core/replication/lag.py",
        "    if wrote_newest(state) and is_clean(state) and not state.orphaned:\n",
        "    if wrote_newest(state) and not state.orphaned:\n",
        "its disk was full: others take its last version for all that it wrote",
        test("core/replication/test_lag.py::test_an_old_leader_that_could_take_no_version"),
    ),
    Mutant(
        "a report on the copy counts, whenever it was made",
        "core/replica_gate.py",
        "    return mine.ready and mine.led >= leading.after\n",
        "    return mine.ready\n",
        "who takes over from a leader of milliseconds starts without what that one wrote",
        test(
            "core/test_replica_gate.py::test_a_winner_whose_daemon_has_not_heard_who_led_last_asks_first"
        ),
    ),
    Mutant(
        "whoever led last says all, though its files were lost",
        "core/replication/policy.py",
        "        wrote=author if author > found.others else NO_TERM,",
        "        wrote=author,",
        "a copy that came back is taken for all that was ever written",
        test("core/replication/test_lag.py::test_last_writes_of_an_old_leader_that_were_deleted"),
    ),
    Mutant(
        "who led last is written down when there is time",
        "core/replication/reports.py",
        "    led = state.others != state.noted[1]",
        "    led = False",
        "an old leader whose last writes were deleted believes, after a power failure, to have all",
        test("core/replication/test_lag.py::test_last_writes_of_an_old_leader_that_were_deleted"),
    ),
    Mutant(
        "what is not whole here is not asked for",
        "core/replication/lines.py",
        "        mends = state.torn and holder is None and theirs == line\n",
        "        mends = False\n",
        "a copy that was written to is never the leader's again",
        test(
            "core/replication/test_policy.py::test_a_damaged_copy_that_is_not_whole_here_comes_from_another"
        ),
    ),
    Mutant(
        "a place is given twice",
        "core/versions.py",
        "    sequence = last.sequence + 1 if term == last.term else 1\n",
        "    sequence = last.sequence if term == last.term else 1\n",
        "two contents have one name: who has the older one believes that it has the newer",
        replicated(0),
    ),
    Mutant(
        "nobody asks which store took a version",
        "core/versions.py",
        "    alike = one.store == end.store or 0 in {one.store, end.store}\n",
        "    alike = True\n",
        "in mode none a term that led twice, as a store was lost, overwrites what it wrote first",
        test("core/replication/test_bad_days.py::test_a_term_that_led_twice"),
    ),
    Mutant(
        "installs without the lock",
        "replication/switch.py",
        "            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)\n",
        "            fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)\n",
        "the state is exchanged under a running controllee",
        test("replication/test_store.py::test_nothing_is_installed_under_a_controllee"),
    ),
    Mutant(
        "what an older version needs is not synced",
        "replication/shadow.py",
        "        packs.sync()\n",
        "",
        "a version that is listed cannot be restored after a power cut",
        test(f"{POWER_CUT}[catch up-few files]"),
    ),
    Mutant(
        "files of a copy are not synced",
        "replication/shadow.py",
        "                disk.sync(fd)\n",
        "                pass\n",
        "after a power cut the copy that is to be started on has empty files",
        test(f"{POWER_CUT}[receive-few files]"),
    ),
    Mutant(
        "an exchange is not synced",
        "replication/switch.py",
        "            disk.sync(root.parent)\n        pairs",
        "        pairs",
        "after a power cut the old state is live and is taken for the new one",
        test(f"{POWER_CUT}[install-few files]"),
    ),
    Mutant(
        "nobody looks whether the state is there in the moment of a start",
        "supervisor/state_lock.py",
        "            self._on_failed(gone, lacks_state=True) if gone else self._on_locked()\n",
        "            self._on_locked()\n",
        "files that were just deleted are started on, and that becomes the state everywhere",
        test("supervisor/test_state_lock.py::test_the_state_is_gone_in_the_moment_of_the_start"),
    ),
    Mutant(
        "a leader asks nobody for a state that it lost",
        "core/replication/had_requests.py",
        "    if state.writes and not files_are_lost(state):\n",
        "    if state.writes:\n",
        "it leads without a scheduler until an operator comes, though others have the state",
        test(
            "core/replication/test_preparing.py::test_a_leader_whose_state_is_gone_gets_it_from_another"
        ),
    ),
    Mutant(
        "a leadership that nobody followed counts as if all had",
        "core/replication/lag.py",
        "    if state.forked_at is not None and state.others > state.verified_in:\n",
        "    if False:\n",
        "more is lost than was said: another went on from before",
        test("core/replication/test_lag.py::test_who_leads_after_us_may_go_on_from_before"),
    ),
    Mutant(
        "a start on no state is forgotten with its consent",
        "core/replication/lines.py",
        "    if held is not None and state.began_empty:",
        "    if held is not None and state.emptied:",
        "the other members overwrite the earlier state and keep nothing aside",
        test(
            "core/replication/test_bad_days.py"
            "::test_a_start_on_nothing_is_remembered_until_it_has_a_version"
        ),
    ),
    Mutant(
        "the note does not count from a fork",
        "core/replication/lag.py",
        "    return age if state.forked_at is None else",
        "    return age if True else",
        "after a restart, a start loses more than the lag said",
        test(
            "core/replication/test_lag.py::test_a_fork_outlasts_our_next_leadership_and_a_restart"
        ),
    ),
    Mutant(
        "a member that missed a fork leads, and the lag ignores it",
        "core/replication/lag.py",
        "    state = on_fork_continued(rules, state, term)\n",
        "",
        "a start loses more than the lag said",
        test(
            "core/replication/test_lag.py"
            "::test_a_member_that_never_had_our_line_may_continue_its_own"
        ),
    ),
    Mutant(
        "a line that lacks what was here is as young as that",
        "core/replication/policy.py",
        "    if not contains(work.line, state.held):\n",
        "    if False:\n",
        "more is lost than was said, and without consent",
        test(
            "core/replication/test_lag.py::test_a_line_that_went_another_way_is_as_old_as_who_has_it_says"
        ),
    ),
    Mutant(
        "what others have now of an old leadership, all who led since had",
        "core/replication/lag.py",
        "    if lives and state.others <= state.verified_in:\n",
        "    if lives:\n",
        "its leader starts again, and loses more than was said",
        test(
            "core/replication/test_lag.py::test_a_line_that_went_another_way_is_as_old_as_who_has_it_says"
        ),
    ),
    Mutant(
        "a start that finds no state is a crash of the scheduler",
        "core/controllee.py",
        "    elif event.lacks_state and not leading.lacked:\n",
        "    elif False:\n",
        "its member stays away for six minutes though its state is whole beside it",
        test("core/test_replica_gate.py::test_a_start_that_finds_no_state_has_it_brought_back"),
    ),
    Mutant(
        "who led before says that nothing is missing",
        "core/replication/lag.py",
        "    if said.wrote and not others_led_after(state, said):\n",
        "    if said.wrote:\n",
        "what a later leader wrote, and no version has, is lost unsaid",
        test(
            "core/replication/test_lag.py::test_who_led_before_knows_nothing_of_what_was_written_after"
        ),
    ),
    Mutant(
        "a new daemon takes its files for a copy before HAD has spoken",
        "core/replication/policy.py",
        "        orphaned_until=Millis(now + rules.young_ms),\n",
        "        orphaned_until=now,\n",
        "a leader's own writes go aside while its scheduler is started again",
        test(
            "core/replication/test_bad_days.py::test_a_leader_whose_daemon_is_new_goes_on_with_its_own_state"
        ),
    ),
)
