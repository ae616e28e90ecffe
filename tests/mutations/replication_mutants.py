"""Mutants of the replication."""

from tests.mutations.mutant import Mutant, test, trace, verdict_days

POWER_CUT = (
    "replication/test_store_crashes.py::test_all_writes_are_synced_before_the_catalog_commits"
)

REPLICATION = (
    Mutant(
        "the verdict forgets that the lag grows during a failover",
        "core/scheduler/start_gate.py",
        "after_ms=growth_ms(missed_ms)",
        "after_ms=0",
        "status is OK, and then the start waits for a consent",
        verdict_days(60, 100),
    ),
    Mutant(
        "the verdict does not ask whether a start needs consent",
        "reports/status/reply.py",
        "= needs_consent(rules, state, copy)",
        "= False",
        "status is OK while the only standby has no copy",
        verdict_days(60, 100),
    ),
    Mutant(
        "status shows half of the lag",
        "reports/status/reply.py",
        "lag_seconds=seconds(replica.lag_ms)",
        "lag_seconds=seconds(replica.lag_ms // 2)",
        "a failover loses more than was shown",
        verdict_days(60, 100),
    ),
    Mutant(
        "the verdict counts voters that the standby cannot reach",
        "reports/status/takeover.py",
        "return other in said[one].hears and one in said[other].hears",
        "return True",
        "status is OK, and nobody is elected after the leader's death",
        test(
            "simulator/tests/test_verdict.py::test_a_standby_that_cannot_reach_the_witness_spoils_the_verdict"
        ),
    ),
    Mutant(
        "a dead leader counts until its stream is closed",
        "core/replication/terms.py",
        "for peer, _ in lineages.reachable(rules, state))",
        "for peer in state.peers)",
        "the lag grows for longer than the verdict allows for",
        test(
            "core/replication/test_needs_consent.py::test_the_lag_stops_growing_although_the_dead_leaders_stream_is_still_open"
        ),
    ),
    Mutant(
        "the scheduler starts before the voters have its mark",
        "core/scheduler/start_gate.py",
        " and marks.is_stored(rules, state):",
        ":",
        "the next winner does not know of that start, and loses its writes without a word",
        test(
            "core/test_state_marks.py::test_the_scheduler_starts_only_when_a_majority_has_stored_the_mark"
        ),
    ),
    Mutant(
        "a mark counts before it is on the voter's disk",
        "core/scheduler/marks.py",
        " and peer_state.mark_is_stored",
        "",
        "a power cut of that voter makes the pool forget a start",
        test(
            "core/test_state_marks.py::test_the_scheduler_starts_only_when_a_majority_has_stored_the_mark"
        ),
    ),
    Mutant(
        "a member without a copy starts on nothing",
        "core/replication/verdict.py",
        "not terms.foreign_term(state) or (was_unreplicated and state.live.dirty)",
        "True",
        "the empty state replaces the queue on all members",
        test(
            "core/replication/test_state_mark.py::test_a_member_that_never_had_a_copy_does_not_start_by_itself"
        ),
    ),
    Mutant(
        "a copy of another state passes for the pool's",
        "core/replication/versions.py",
        "origin.state_id == mark.state_id or origin.replaces >= mark.term",
        "True",
        "the scheduler starts on a state that has nothing of the queue",
        test(
            "core/replication/test_state_mark.py::test_a_copy_of_another_state_needs_consent_however_young_it_is"
        ),
    ),
    Mutant(
        "a final version is current though nobody knows who led since",
        "core/replication/lag.py",
        "state.had.update.is_certain and left.term ==",
        "left.term ==",
        "a member that was off starts on an old state, and says that nothing is lost",
        test(
            "core/replication/test_state_mark.py::test_the_last_version_of_a_planned_stop_stays_current_across_reboots"
        ),
    ),
    Mutant(
        "the last writes of a planned move are a leftover",
        "core/replication/work.py",
        "if save.concern is Concern.ALARM or (save.concern is Concern.KEPT and is_meant):",
        "if True:",
        "acknowledged jobs are gone, and `status` is OK",
        test(
            "core/replication/test_state_mark.py::test_writes_that_a_planned_stop_left_behind_raise_an_alarm"
        ),
    ),
    Mutant(
        "an outdated early copy is used",
        "replication/store/snapshot.py",
        "        if self.early_copies is not None:\n            self.early_copies.drop(entry)\n",
        "        if self.early_copies is not None:\n",
        "the second copy does not match the digests of its version",
        test(
            "replication/test_early_copies.py::test_an_early_copy_is_not_used_if_the_file_changes_afterwards"
        ),
    ),
    Mutant(
        "the losing side of a fork is not saved",
        "core/replication/saving.py",
        "    if contains(lineage, held) or (\n",
        "    if lineage or (\n",
        "what one side of a split brain wrote is nowhere any more",
        test(
            "core/replication/test_saving.py::test_the_last_seconds_before_a_failover_alarm_nobody"
        ),
    ),
    Mutant(
        "a flush is confirmed by nobody",
        "core/replication/flush.py",
        " or is_elsewhere(rules, state, wanted):",
        " or state.held:",
        "the successor starts without what the old leader wrote last",
        test(
            "core/replication/test_prepare_flush_restore.py::test_a_flush_waits_for_its_successor_although_a_third_member_has_the_version"
        ),
    ),
    Mutant(
        "a planned move goes to a member that cannot get the last changes",
        "core/scheduler/start_gate.py",
        "    if because := no_link(rules, state, to):\n",
        '    if because := "":\n',
        "the last changes are lost, and the handover reports success",
        trace("state_daemons_apart"),
    ),
    Mutant(
        "a member with any version fetches no newer one",
        "core/replication/lineages.py",
        "        if newer(theirs.version, mine) or mends:\n",
        "        if mine is None:\n",
        "copies never follow their leader",
        test("core/replication/test_policy.py::test_everybody_gets_what_the_leader_wrote"),
    ),
    Mutant(
        "versions are fetched only from a leader",
        "core/replication/lineages.py",
        "        if peer.up and peer.advert and state.now",
        "        if peer.up and peer.advert and peer.advert.leads and state.now",
        "a winner starts on its old copy beside a member that has the newest",
        test(
            "core/replication/test_policy.py::test_a_returning_member_catches_up_without_a_leader"
        ),
    ),
    Mutant(
        "our last writes come before what a later leader wrote",
        "core/replication/provenance.py",
        " and not overtaken\n",
        "\n",
        "the snapshot overwrites the newest version on this disk",
        test(
            "core/replication/test_provenance.py"
            "::test_last_writes_do_not_push_out_a_later_leaders_version_that_is_here"
        ),
    ),
    Mutant(
        "a restore waits for the end of a leadership",
        "core/replication/policy.py",
        "    orders.drop_waiting_restore(state)\n",
        "",
        "all that was written in that leadership is taken back",
        test(
            "core/replication/test_prepare_flush_restore.py::test_a_waiting_restore_is_dropped_when_a_scheduler_starts"
        ),
    ),
    Mutant(
        "a winner waits for nobody",
        "core/replication/prepare.py",
        "    if state.now >= preparing.until:\n        return False\n",
        "    return False\n",
        "a peer that still scans its files has the newest writes, and they are lost",
        test(
            "core/replication/test_prepare_flush_restore.py::test_a_winner_waits_for_a_peer_that_still_scans_its_files"
        ),
    ),
    Mutant(
        "an old leader calls its version complete although its files have more",
        "core/replication/reports.py",
        "complete = sure and not state.awaits_had and",
        "complete = not state.awaits_had and",
        "its disk was full: others take its last version for all that it wrote",
        test(
            "core/replication/test_lag.py::test_an_old_leader_that_could_make_no_version_advertises_the_age_of_its_last_one"
        ),
    ),
    Mutant(
        "a ready copy needs no permit",
        "core/scheduler/start_gate.py",
        "leading.permit is Permit.GIVEN and mine.ready",
        "mine.ready",
        "the successor of a very short leadership starts without its writes",
        test(
            "core/test_start_gate.py::test_a_current_copy_needs_a_permit_too_but_no_wait_is_logged"
        ),
    ),
    Mutant(
        "the last leader calls its copy complete although its files were lost",
        "core/replication/provenance.py",
        "Provenance(gap=BreakCause.VANISHED)",
        "Provenance(record.term, Phase.REPLACED)",
        "a copy that came back is taken for all that was ever written",
        test(
            "core/replication/test_provenance.py"
            "::test_files_that_vanished_long_after_the_version_are_no_crash_image"
        ),
    ),
    Mutant(
        "the last leader's term is not stored at once",
        "core/replication/reports.py",
        "    is_urgent = facts[1:] != sent.note[1:]",
        "    is_urgent = False",
        "after a power failure, an old leader believes that it wrote last",
        test("core/replication/test_lag.py::test_a_later_leadership_is_stored_at_once"),
    ),
    Mutant(
        "a damaged version is not fetched again",
        "core/replication/lineages.py",
        "        mends = state.held_is_damaged and holder is None and theirs == lineage\n",
        "        mends = False\n",
        "a damaged copy is never repaired",
        test(
            "core/replication/test_policy.py::test_a_damaged_copy_that_cannot_be_rebuilt_locally_is_fetched_again"
        ),
    ),
    Mutant(
        "a version number is used twice",
        "core/replication/versions.py",
        "lineage.version.sequence + 1 if",
        "lineage.version.sequence if",
        "a member with the older content believes that it has the newer one",
        test("core/replication/test_policy.py::test_everybody_gets_what_the_leader_wrote"),
    ),
    Mutant(
        "nobody asks which store took a version",
        "core/replication/versions.py",
        "    alike = one.store == end.store or 0 in {one.store, end.store}\n",
        "    alike = True\n",
        "in mode none, a term that is reused after a lost store overwrites its first writes",
        test(
            "core/replication/test_reused_terms.py::test_the_writes_of_a_reused_term_are_saved_when_a_later_term_replaces_them"
        ),
    ),
    Mutant(
        "installs without the lock",
        "replication/store/switch.py",
        "            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)\n",
        "            fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)\n",
        "the state is exchanged under a running scheduler",
        test(
            "replication/test_store.py::test_a_received_version_is_not_installed_while_a_scheduler_runs"
        ),
    ),
    Mutant(
        "what an older version needs is not synced",
        "replication/store/second_copy.py",
        "        packs.sync()\n",
        "",
        "a version that is listed cannot be restored after a power cut",
        test(f"{POWER_CUT}[catch up-few files]"),
    ),
    Mutant(
        "files of a copy are not synced",
        "replication/store/second_copy.py",
        "                disk.sync(fd)\n",
        "                pass\n",
        "after a power cut the copy that is to be started on has empty files",
        test(f"{POWER_CUT}[receive-few files]"),
    ),
    Mutant(
        "an exchange is not synced",
        "replication/store/switch.py",
        "                disk.sync(root.parent)\n        pairs",
        "        pairs",
        "after a power cut the old state is live and is taken for the new one",
        test(f"{POWER_CUT}[install-few files]"),
    ),
    Mutant(
        "nobody looks whether the state is there in the moment of a start",
        "supervisor/state_lock.py",
        "        self._on_failed(gone, lacks_state=True) if gone else self._on_locked()\n",
        "        self._on_locked()\n",
        "files that were just deleted are started on, and that becomes the state everywhere",
        test("supervisor/test_state_lock.py::test_a_start_is_refused_while_the_state_is_gone"),
    ),
    Mutant(
        "a leader asks nobody for a state that it lost",
        "core/replication/prepare.py",
        "    elif state.writes and not (state.held_is_damaged and must_repair(state)):\n",
        "    elif state.writes:\n",
        "it leads without a scheduler until an operator comes, though others have the state",
        test(
            "core/replication/test_prepare_flush_restore.py::test_a_leader_whose_state_is_gone_fetches_it_from_a_standby"
        ),
    ),
    Mutant(
        "the lag assumes that every member had our versions",
        "core/replication/lag.py",
        "        if match.led > record.confirmed.term:\n",
        "        if False:\n",
        "a later leader has continued an older state, so a start loses more than the lag said",
        test(
            "core/replication/test_lag.py::test_the_lag_goes_back_to_the_fork_when_the_member_beyond_it_leads_again"
        ),
    ),
    Mutant(
        "a start on no state is forgotten with its consent",
        "core/replication/provenance.py",
        "        gap = BreakCause.EMPTY_START\n",
        "        pass\n",
        "its first version is refused, or taken for an accident",
        test(
            "core/replication/test_provenance.py"
            "::test_an_empty_start_raises_no_alarm_although_its_first_version_fails"
        ),
    ),
    Mutant(
        "the stored lag record is not read",
        "core/replication/lag.py",
        "    if found.lag is None:  #",
        "    if True:  #",
        "after a restart, a start loses more than the lag said",
        test(
            "core/replication/test_lag.py::test_a_restart_does_not_forget_which_member_never_had_our_lineage"
        ),
    ),
    Mutant(
        "a member that missed a fork leads, and the lag ignores it",
        "core/replication/terms.py",
        "    if term > state.lag.match(leader).led:\n",
        "    if False:\n",
        "a start loses more than the lag said",
        test(
            "core/replication/test_lag.py"
            "::test_the_lag_includes_the_fork_if_the_new_leader_never_had_our_lineage"
        ),
    ),
    Mutant(
        "an installed fork inherits the lag of the copy that it replaces",
        "core/replication/lag.py",
        "    if not continues_last:\n",
        "    if False:\n",
        "more is lost than was said, and without consent",
        test("core/replication/test_lag.py::test_an_installed_fork_brings_the_lag_of_its_sender"),
    ),
    Mutant(
        "a confirmation about an old leadership is valid for later ones",
        "core/replication/hearsay.py",
        " and vouched.term >= state.terms.last_start",
        "",
        "a start loses more than the lag said",
        test(
            "core/replication/test_lag.py"
            "::test_an_old_leaders_confirmation_is_void_once_a_later_leadership_is_known"
        ),
    ),
    Mutant(
        "a start that finds no state is a crash of the scheduler",
        "core/scheduler/lifecycle.py",
        "    elif event.lacks_state and not leading.lacked:\n",
        "    elif False:\n",
        "its member stays away for six minutes though its state is whole beside it",
        test(
            "core/test_start_gate.py::test_a_start_without_the_state_files_is_a_crash_only_the_second_time_in_a_row"
        ),
    ),
    Mutant(
        "the start after a pause asks nobody",
        "core/scheduler/lifecycle.py",
        "permit=Permit.NONE, stays_stopped=False",
        "stays_stopped=False",
        "a backup that was copied in passes for the scheduler's writes, and nothing is saved",
        test("core/test_start_gate.py::test_a_start_after_a_pause_needs_the_daemons_answer"),
    ),
    Mutant(
        "the start after a backoff asks nobody",
        "core/scheduler/actions.py",
        "    if wait_ms and leading.permit is Permit.GIVEN:\n",
        "    if False:\n",
        "a backup that was copied in between two crashes passes for the scheduler's writes",
        test("core/test_start_gate.py::test_a_start_after_a_backoff_asks_the_daemon"),
    ),
    Mutant(
        "a leader that never ran hands over its last state",
        "core/scheduler/lifecycle.py",
        "replace(leading, started=False)",
        "leading",
        "files on which no scheduler ran replace what another leader wrote",
        test("core/test_start_gate.py::test_a_leader_that_never_ran_makes_way_for_a_newer_state"),
    ),
    Mutant(
        "a leader that never ran opens its term",
        "core/replication/work.py",
        "if state.had.update.has_only_tried:",
        "if False:",
        "its old files get the highest number, and replace what another leader wrote",
        trace("never_ran_in_a_split"),
    ),
    Mutant(
        "a permit also covers versions that the daemon did not know",
        "core/scheduler/start_gate.py",
        "considered = newest([leading.considered, mine.known])",
        "considered = newest([newest_heard(state), mine.known])",
        "a member without a copy starts on nothing, beside one that has the state",
        test(
            "core/test_start_gate.py"
            "::test_a_newer_version_during_the_preparation_causes_one_more_request"
        ),
    ),
    Mutant(
        "a winner that cannot start hands over only to a ready member",
        "core/scheduler/start_gate.py",
        "(copy.ready or (copy.version is not None and is_worse_off(mine, copy)))",
        "copy.ready",
        "a winner that cannot start leads for ever, beside members with whole copies",
        test("core/test_start_gate.py::test_a_winner_with_a_problem_gives_way_to_a_whole_copy"),
    ),
    Mutant(
        "a start is not checked again after its hook",
        "core/scheduler/start_gate.py",
        "(heard_of_newer(state) or has_new_rival):",
        "has_new_rival:",
        "the scheduler starts without a state that has come within reach",
        test(
            "core/test_start_gate.py"
            "::test_a_state_that_is_heard_of_during_the_hook_is_prepared_first"
        ),
    ),
    Mutant(
        "a permit outlasts the meeting with a second leader",
        "core/scheduler/start_gate.py",
        " or has_new_rival):",
        "):",
        "the start loses more than the lag has shown",
        test(
            "core/test_start_gate.py"
            "::test_a_second_leader_during_the_preparation_causes_one_more_request"
        ),
    ),
    Mutant(
        "a reinstalled leader continues the old versions of its term",
        "core/replication/work.py",
        "if gap is None and state.held is None and onto is not None:",
        "if False:",
        "the standbys replace their state without a saved copy",
        test(
            "core/replication/test_provenance.py"
            "::test_a_reinstalled_leader_that_reuses_its_term_does_not_continue_the_old_versions"
        ),
    ),
    Mutant(
        "an earlier leader may confirm that nothing is missing",
        "core/replication/lag.py",
        " and advert.wrote >= max(state.terms.last_start, heard_of):",
        ":",
        "the writes of a later leader that no version has are lost without a report",
        test(
            "core/replication/test_lag.py"
            "::test_an_old_leader_that_names_a_later_term_of_ours_does_not_have_everything"
        ),
    ),
    Mutant(
        "a new daemon takes its files for a copy before HAD has spoken",
        "core/replication/policy.py",
        "Had(away_until=Millis(now + rules.young_ms))",
        "Had()",
        "a leader's own writes go aside while its scheduler is started again",
        test(
            "core/replication/test_state_at_a_start.py::test_a_leader_whose_daemon_is_restarted_keeps_its_own_state"
        ),
    ),
    Mutant(
        "files in the place of deleted ones are the state",
        "core/replication/provenance.py",
        "Provenance(record.term, Phase.REPLACED)",
        "record",
        "what somebody wrote there replaces every copy",
        test(
            "core/replication/test_provenance.py"
            "::test_files_that_replace_a_deleted_state_do_not_continue_it"
        ),
    ),
    Mutant(
        "a start forgets that the files were missing",
        "core/replication/provenance.py",
        "    elif gap is None and have_vanished(state):\n",
        "    elif False:\n",
        "the deleted state is replaced everywhere, and nothing is saved",
        test(
            "core/replication/test_provenance.py"
            "::test_a_start_on_files_that_replaced_the_state_is_a_break"
        ),
    ),
    Mutant(
        "an edit counts as the scheduler's write",
        "core/replication/provenance.py",
        "    elif record.phase is Phase.ENDED and not event.in_use:\n",
        "    elif False:\n",
        "an administrator's mistake replaces every copy, and nothing is saved",
        test(
            "core/replication/test_provenance.py"
            "::test_changes_on_the_last_leader_are_taken_as_one_break"
        ),
    ),
    Mutant(
        "an end that nobody saw is trusted",
        "core/replication/provenance.py",
        "    if missed_end or missed_start:\n",
        "    if missed_start:\n",
        "files that were swapped while the daemon was down continue the state",
        test(
            "core/replication/test_provenance.py"
            "::test_writes_before_an_end_that_no_daemon_saw_are_taken_and_the_version_is_kept"
        ),
    ),
    Mutant(
        "a crash image wins over a whole version",
        "core/replication/provenance.py",
        "    if beyond_ms <= 0 and not decided:\n",
        "    if False:\n",
        "empty files of a power cut replace whole ones",
        test(
            "core/replication/test_provenance.py"
            "::test_a_version_of_the_last_seconds_wins_over_what_a_power_cut_left"
        ),
    ),
    Mutant(
        "an old version wins over a crash image",
        "core/replication/provenance.py",
        "    if beyond_ms <= 0 and not decided:\n",
        "    if not decided:\n",
        "all writes since an old version become a quiet leftover",
        test(
            "core/replication/test_provenance.py"
            "::test_files_that_were_written_long_after_the_version_win_and_it_is_saved"
        ),
    ),
    Mutant(
        "any directory at the path is the state",
        "core/replication/provenance.py",
        " and not state.live.other_directory\n",
        "\n",
        "files under a mount point replace every copy",
        test("core/replication/test_provenance.py::test_another_directory_is_not_the_state"),
    ),
    Mutant(
        "a standby does not save what a break replaces",
        "core/replication/saving.py",
        "        return before_break(cause) if cause else None\n",
        "        return None\n",
        "the good state is left only on the disk that had the accident",
        test(
            "core/replication/test_saving.py"
            "::test_a_member_that_was_away_during_a_break_saves_its_copy_too"
        ),
    ),
    Mutant(
        "a long fork is a leftover",
        "core/replication/saving.py",
        "concern, lag.parted_ms(rules, state, lineage), rival_ms)",
        "concern, None, rival_ms)",
        "hours of writes are saved without an alarm, and soon deleted",
        test("core/replication/test_saving.py::test_writes_of_long_after_the_last_copy_alarm"),
    ),
    Mutant(
        "the leader forgets its earlier version",
        "core/replication/reports.py",
        "lag.on_noted(rules, state)",
        "pass",
        "an ordinary failover after a catch-up raises an alarm",
        test(
            "core/replication/test_saving.py::test_a_power_cut_just_after_a_catch_up_alarms_nobody"
        ),
    ),
    Mutant(
        "a short split is a failover",
        "core/replication/saving.py",
        "if how.rival_ms is not None and written_ms < how.rival_ms:",
        "if False:",
        "the writes of the losing side are saved without an alarm, and soon deleted",
        test("core/replication/test_saving.py::test_the_losing_side_of_a_short_split_alarms"),
    ),
    Mutant(
        "an adoption excuses whatever it replaces",
        "core/replication/saving.py",
        "is_adopted_since(lineage, held) and not missed_term(lineage, held)",
        "is_adopted_since(lineage, held)",
        "a whole later leadership is replaced without an alarm",
        test(
            "core/replication/test_saving.py"
            "::test_an_adoption_that_replaces_a_later_leadership_alarms"
        ),
    ),
    Mutant(
        "an old adoption excuses the loss of a planned end",
        "core/replication/saving.py",
        "BreakCause.UNWATCHED and not missed_term(lineage, held)",
        "BreakCause.UNWATCHED",
        "the last writes before a planned stop are saved without an alarm",
        test(
            "core/replication/test_saving.py"
            "::test_an_adoption_that_replaces_a_later_leadership_alarms"
        ),
    ),
    Mutant(
        "a copy may take the room of the scheduler's next save",
        "core/replication/room.py",
        "max(self.floor, full.size)",
        "max(self.floor, LEAST_MARGIN)",
        "a loaded backup makes the disk full for a healthy scheduler",
        test(
            "core/replication/test_room_and_accidents.py"
            "::test_a_copy_that_is_admitted_sets_off_no_other_rule"
        ),
    ),
    Mutant(
        "consent to save nothing lasts for ever",
        "core/replication/results.py",
        "    if state.consent.unsaved:\n",
        "    if False:\n",
        "later copies are given up though nobody was asked",
        test(
            "core/replication/test_saving.py"
            "::test_without_room_to_save_a_copy_stays_until_an_operator_gives_it_up_once"
        ),
    ),
    Mutant(
        "the stored lag is believed for any lineage",
        "core/replication/lag.py",
        "    return without_times(record)\n",
        "    return record\n",
        "after a crash, a lineage that lacks writes has the lag of the one before",
        test("core/replication/test_lag.py::test_a_stored_lag_about_another_lineage_is_not_used"),
    ),
    Mutant(
        "a new term confirms the copies",
        "core/replication/lag.py",
        " and state.provenance.phase is not Phase.RUNNING:",
        ":",
        "writes that no check has seen are not in the lag",
        test(
            "core/replication/test_lag.py"
            "::test_a_new_term_does_not_confirm_writes_that_nobody_has_checked"
        ),
    ),
    Mutant(
        "a journal is trusted after another writer has closed it",
        "replication/watching/journals.py",
        "if self.is_suspect or self.is_rewritten or",
        "if self.is_rewritten or",
        "an edit in the middle of the file reaches no standby",
        test(
            "replication/test_journals.py::test_an_edit_by_another_program_is_copied_with_a_warning"
        ),
    ),
    Mutant(
        "a journal is trusted although it changed without growing",
        "replication/watching/journals.py",
        " and now.st_ctime_ns == self.ctime_ns",
        "",
        "an overwritten byte reaches no standby",
        test(
            "replication/test_journals.py::test_an_overwrite_in_the_middle_without_an_append_is_copied"
        ),
    ),
    Mutant(
        "a journal is trusted although the catalog has another reading of it",
        "replication/watching/journals.py",
        " or row.digest != self.digest",
        "",
        "after a failed snapshot, the old middle gets a new end",
        test(
            "replication/test_journals.py::test_a_change_in_the_middle_is_copied_after_a_failed_snapshot"
        ),
    ),
    Mutant(
        "another file passes for the journal",
        "replication/watching/journals.py",
        "if old is None or old.watch != watch:",
        "if old is None:",
        "after a compaction, the standby has the old middle",
        test(
            "replication/test_journals.py::test_a_replacement_with_the_same_ends_is_copied_without_a_warning"
        ),
    ),
    Mutant(
        "the ends of a journal are not compared",
        "replication/store/snapshot.py",
        "return end if self._may_skip_middle(fd, stat, old) else None",
        "return end",
        "a file that was truncated and has grown again keeps its old middle",
        test(
            "replication/test_journals.py::test_a_truncated_journal_is_copied_with_a_warning_even_if_it_grew_again"
        ),
    ),
    Mutant(
        "a journal gets a signature although its middle was skipped",
        "replication/store/snapshot.py",
        "found, size), (self.side, None))",
        "found, size), sign)",
        "a new daemon believes that it knows the content",
        test(
            "replication/test_journals.py::test_a_restarted_daemon_finds_a_hidden_change_without_a_further_write"
        ),
    ),
    Mutant(
        "the last copy skips the middle of a journal",
        "replication/store/last_writes.py",
        ", *watches.journals.suspect_all()]",
        "]",
        "a planned move loses a write",
        test(
            "replication/test_journals.py::test_the_last_snapshot_finds_a_hidden_change_although_the_file_stays_open"
        ),
    ),
    Mutant(
        "the periodic comparison leaves out a journal that grows",
        "replication/store/background_comparison.py",
        "return is_same or self._journals.is_declared(entry)",
        "return is_same",
        "a standby keeps a wrong file until the next move",
        test(
            "replication/test_journals.py::test_the_periodic_comparison_finds_a_hidden_change_and_warns"
        ),
    ),
    Mutant(
        "the comparison runs in the background whatever the role",
        "core/replication/work.py",
        "return state.activity is Activity.STANDBY and is_copy and not live.dirty",
        "return True",
        "nobody judges an administrator's unnoticed changes in a pause",
        test(
            "core/replication/test_background_comparison.py::test_a_leader_whose_scheduler_has_ended_does_not_compare_in_the_background"
        ),
    ),
    Mutant(
        "a stopping voter does not wait for its leader",
        "core/queries/stopping_voters.py",
        "return stop.known_to != leader.name or leader.peer_state.retains_voters",
        "return False",
        "the scheduler is killed during its save",
        test(
            "core/test_stopping_voters.py::test_a_retained_voter_stays_for_many_leases_until_the_leader_resigns"
        ),
    ),
    Mutant(
        "a leader counts on voters that are being stopped",
        "core/queries/stopping_voters.py",
        "reaches(rules, peer, now) and not is_ending(peer)]",
        "reaches(rules, peer, now)]",
        "two voters that stop at once are both released",
        test(
            "core/test_stopping_voters.py::test_the_first_voter_may_leave_and_the_second_waits_for_a_clean_stop"
        ),
    ),
    Mutant(
        "a planned stop leaves the mark open",
        "core/scheduler/start_gate.py",
        "return not (is_failure or leaving.is_forced)",
        "return False",
        "a head node that boots first starts without the last writes",
        test(
            "core/test_clean_stops.py::test_the_mark_is_closed_when_a_stop_on_purpose_has_ended_the_scheduler"
        ),
    ),
    Mutant(
        "a closed mark does not delay the start",
        "core/replication/last_writes.py",
        "return not rules.is_negotiator and bool(why_missing(rules, state))",
        "return False",
        "a clean reboot of the pool loses jobs",
        test(
            "core/replication/test_last_writes.py::test_the_next_leader_waits_for_the_last_one_and_then_starts_by_itself"
        ),
    ),
    Mutant(
        "a mark without a start is never confirmed",
        "core/scheduler/start_gate.py",
        "if state.gate.awaits_mark and leaving.cause in PLANNED:",
        "if False:",
        "after a clean stop of the pool, every head node needs consent",
        test(
            "core/test_clean_stops.py::test_a_stop_between_the_mark_and_the_start_is_closed_and_flushed_like_any_other"
        ),
    ),
    Mutant(
        "an empty head node begins a new pool",
        "core/replication/first_state.py",
        "if holders and rules.me not in digests:",
        "if False:",
        "an empty directory replaces the only queue",
        test(
            "core/replication/test_first_state.py::test_an_empty_head_node_leaves_the_start_to_the_one_with_files"
        ),
    ),
    Mutant(
        "a power cut discards intact files",
        "core/replication/provenance.py",
        "if beyond_ms <= 0 and is_intact and record.phase",
        "if False and record.phase",
        "jobs that the scheduler has synced are rolled back",
        test(
            "core/replication/test_last_writes.py::test_after_a_power_cut_the_leader_keeps_its_files_unless_they_are_damaged"
        ),
    ),
    Mutant(
        "a waiting leader ignores a consent on a standby",
        "core/replication/prepare.py",
        "if state.consent.loss or lag.shares_newest(rules, state) or",
        "if lag.shares_newest(rules, state) or",
        "no scheduler runs, although an operator has accepted the loss",
        trace("state_consent_on_a_standby_ends_the_leaders_wait"),
    ),
)
