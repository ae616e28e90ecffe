"""Mutants of probes, hooks, the fence command, reloads and incompatible members."""

from tests.mutations.mutant import Mutant, test, trace

PROBES = (
    Mutant(
        "a probe that cannot be run counts as failed",
        "core/scheduler/actions.py",
        "    elif ran.outcome is Outcome.UNKNOWN:\n",
        "    elif ran.outcome is None:\n",
        "a deleted script ends every scheduler of the pool, one after the other",
        test(
            "core/test_hooks_and_probes.py::test_a_probe_that_cannot_run_is_logged_once_and_is_no_failure"
        ),
    ),
    Mutant(
        "no start grace",
        "core/scheduler/actions.py",
        "    elif check.passed or state.now >= check.grace_until:\n",
        "    else:\n",
        "a scheduler that needs a minute to read its state is always killed",
        test(
            "core/test_hooks_and_probes.py::test_failed_probes_in_the_start_grace_are_ignored_until_one_succeeds"
        ),
    ),
    Mutant(
        "a successful probe does not reset the failures",
        "core/scheduler/actions.py",
        "passed=True, failures=0, because",
        "passed=True, because",
        "three failures in a month end a healthy scheduler",
        test(
            "core/test_hooks_and_probes.py::test_a_successful_probe_resets_the_number_of_failures"
        ),
    ),
    Mutant(
        "another probe inherits the failures",
        "core/scheduler/actions.py",
        "    if new.check_digest != rules.check_digest:\n",
        "    if new.check_digest == 0:\n",
        "the reload that corrects a probe ends the scheduler",
        test("core/test_reload.py::test_a_changed_probe_command_resets_the_failures"),
    ),
)

HOOKS = (
    Mutant(
        "a HAD_PRE_START that cannot be run does not veto",
        "core/scheduler/action_results.py",
        "    if ran.outcome is not Outcome.DONE:\n        resign_unfit(",
        "    if ran.outcome is Outcome.FAILED:\n        resign_unfit(",
        "the scheduler starts where its disk was to be mounted first",
        test(
            "core/test_hooks_and_probes.py::test_a_leader_whose_pre_start_fails_runs_post_stop_and_resigns"
        ),
    ),
    Mutant(
        "HAD_PRE_STOP is skipped",
        "core/scheduler/actions.py",
        "    if runs and ActionKind.PRE_STOP in rules.actions:\n",
        "    if not runs and ActionKind.PRE_STOP in rules.actions:\n",
        "what it was to save before the stop is lost",
        trace("story_hooks"),
    ),
    Mutant(
        "a start goes on after the deadline",
        "core/scheduler/actions.py",
        "    if leading.deadline <= state.now:\n",
        "    if leading.deadline <= 0:\n",
        "a slow HAD_PRE_START starts beside the next leader",
        test(
            "core/test_hooks_and_probes.py::test_a_pre_start_that_outlasts_the_deadline_starts_nothing_and_runs_again"
        ),
    ),
    Mutant(
        "hooks run side by side",
        "core/scheduler/actions.py",
        "    if hooks.running or not hooks.waiting:\n",
        "    if not hooks.waiting:\n",
        "HAD_POST_STOP takes down what HAD_PRE_START is putting up",
        test("core/test_hooks_and_probes.py::test_post_stop_waits_behind_a_hook_that_runs"),
    ),
)

FENCES = (
    Mutant(
        "the fence command is skipped",
        "core/scheduler/actions.py",
        "    return None if over or is_back(rules, state.peer(silent.leader), state) else silent\n",
        "    return None\n",
        "in mode none, a standby takes over from a leader that is only cut off",
        trace("story_fence_command"),
    ),
    Mutant(
        "a fence that failed is good enough",
        "core/scheduler/action_results.py",
        "    if ran.outcome is Outcome.DONE:\n        state.fenced =",
        "    if ran.outcome is not None:\n        state.fenced =",
        "the machine that could not be switched off goes on running its scheduler",
        trace("story_fence_command"),
    ),
)

RELOADS = (
    Mutant(
        "leads before the cut-over",
        "core/queries/fitness.py",
        "if fitness.inactive:",
        "if False:",
        "a scheduler starts beside the one that its own service runs",
        trace("story_activation"),
    ),
    Mutant(
        "votes although it is deactivated",
        "core/election/lease.py",
        "    if state.fitness.is_deactivated:\n",
        "    if False:\n",
        "a member that has missed `deactivate` starts a second scheduler",
        trace("story_activation"),
    ),
    Mutant(
        "leads beside a scheduler that it did not start",
        "core/queries/fitness.py",
        "if fitness.foreign:",
        "if False:",
        "two schedulers run on that machine",
        trace("story_foreign_controllee"),
    ),
    Mutant(
        "a restart by an operator counts as a failure",
        "core/scheduler/lifecycle.py",
        "    elif planned:\n",
        "    elif not planned and leading.restarting:\n",
        "whoever restarts the scheduler three times moves it",
        trace("story_restart"),
    ),
    Mutant(
        "a restart waits for no HAD_PRE_STOP",
        "core/scheduler/restart_orders.py",
        "    if ActionKind.PRE_STOP in rules.actions:\n",
        "    if ActionKind.PRE_STOP not in rules.actions:\n",
        "what it was to save before the stop is lost",
        trace("story_restart"),
    ),
    Mutant(
        "a reload applies the arbitration",
        "config/schema.py",
        'words=("none", "majority", "lock"),\n        change=NEVER,',
        'words=("none", "majority", "lock"),\n        change=LIVE,',
        "one member counts votes by other rules than those who give them",
        test("had/test_reload.py::test_what_must_be_equal_is_refused_as_a_whole"),
    ),
    Mutant(
        "what must be equal is not refused",
        "startup/reload.py",
        "    if never:\n",
        "    if never is None:\n",
        "a reload applies a part of a file that belongs to another pool",
        test("had/test_reload.py::test_what_must_be_equal_is_refused_as_a_whole"),
    ),
    Mutant(
        "the leader hands over to a new primary in the middle of the change",
        "core/election/resign.py",
        "    if state.leading.change and state.leading.change.command:\n",
        "    if False:\n",
        "the operator does not learn whether the members have changed",
        trace("members_new_primary"),
    ),
)

MISFITS = (
    Mutant(
        "a promise is valid for every daemon under that name",
        "core/election/lease.py",
        " and promise.life in {",
        " or promise.life in {",
        "a second daemon under the leader's name is elected while the leader counts on the promise",
        test("core/test_voter.py::test_a_second_daemon_under_the_same_name_is_another_candidate"),
    ),
    Mutant(
        "the daemon that connects last gets the name",
        "had/network/peers.py",
        "        if hello.life == self.life:\n",
        "        if hello:\n",
        "a second daemon under the leader's name cuts the leader off",
        test(
            "had/network/test_peers.py::test_a_second_daemon_of_one_name_is_refused_while_the_first_is_connected"
        ),
    ),
    Mutant(
        "a majority does not mind a leader in mode none",
        "core/queries/misfits.py",
        "        return misfit.role in (Role.ELECTION, Role.LEADER)\n",
        "        return False\n",
        "a pool that is changed to majority member by member has two leaders",
        trace("misfit_rolling_change"),
    ),
    Mutant(
        "a majority does not mind a leader with another list",
        "core/queries/misfits.py",
        "        return misfit.role is Role.LEADER\n",
        "        return False\n",
        "half a change of the list makes two majorities",
        test(
            "core/test_incompatible_members.py::test_a_leader_with_another_list_might_lead_beside_us"
        ),
    ),
    Mutant(
        "a higher term takes a promise away",
        "core/election/voter.py",
        "    if bound and (rules.counts_votes or state.leader is None):\n",
        "    if bound and not rules.counts_votes and state.leader is None:\n",
        "a late heartbeat frees a voter on whom another leader counts",
        trace("members_all_others_replaced"),
    ),
    Mutant(
        "the vote embargo lasts only for the member's own lease",
        "core/member.py",
        "    silence = promise_length(LONGEST_LEASE_MS) if majority else promised\n",
        "    silence = promised\n",
        "it votes for a second leader while the first one relies on a longer lease",
        trace("lost_disk_file_with_defaults"),
    ),
    Mutant(
        "a record from a backup is trusted",
        "core/member.py",
        "    if rules.counts_votes and not same_boot:\n",
        "    if majority and found is None:\n",
        "it knows nothing of the last promise, and votes beside the leader that counts on it",
        trace("restored_backup", "restored_backup_of_this_boot"),
    ),
    Mutant(
        "one peer's report ends the vote embargo",
        "core/election/lease.py",
        " and None not in peer_states:\n",
        " and any(peer_states):\n",
        "the missing peer may be the leader with the longest lease",
        trace("lost_disk_file_with_defaults"),
    ),
    Mutant(
        "a candidate does not report the lease that it has requested",
        "core/queries/leases.py",
        "max(rules.lease_ms, own, claimed)",
        "max(rules.lease_ms, own)",
        "a voter that has lost its disk waits only for a shorter lease, which was reloaded since",
        trace("lost_disk_while_a_claim_is_under_way"),
    ),
    Mutant(
        "a longer lease loses its margin by a reload",
        "core/election/lease.py",
        "lease_ms // 6 if lease_ms > rules.lease_ms else 0",
        "0",
        "the clocks may drift apart by more than the margin",
        test(
            "core/test_reload.py::test_votes_keep_the_margin_of_the_requested_lease_after_a_reload"
        ),
    ),
    Mutant(
        "an Alive that was overtaken lowers a promise",
        "core/election/voter.py",
        "max(state.term, promise.term if promise else state.term)",
        "state.term",
        "the end of the older leadership frees the voter of the newer one",
        test(
            "core/test_voter.py::test_a_late_heartbeat_of_an_older_term_does_not_lower_the_promise"
        ),
    ),
    Mutant(
        "a peer's report of the leader does not grow old",
        "core/election/voter.py",
        "    state.told_at = Millis(heard_at - rules.stall_ms)",
        "    state.told_at = state.now",
        "survivors tell each other for ever that the dead leader lives",
        trace("story_hearsay"),
    ),
    Mutant(
        "a successor may hear nobody",
        "core/queries/peers.py",
        "    return rules.has_majority((name, *peer_state.hears))\n",
        "    return True\n",
        "a primary that cannot win takes the scheduler away again and again",
        test("core/test_primary.py::test_the_leader_obeys_only_a_primary_that_hears_a_majority"),
    ),
    Mutant(
        "mode none does not count those who could elect without it",
        "core/queries/misfits.py",
        "and len(there) >= rules.majority:\n",
        "and len(there) > len(rules.voters):\n",
        "the last members in mode none elect one of them beside the majority's",
        test(
            "core/test_incompatible_members.py::test_mode_none_elects_nobody_beside_a_majority_of_misfits_in_mode_majority"
        ),
    ),
    Mutant(
        "two leaders that refuse each other go on",
        "core/election/leader.py",
        "    if is_rival and yields_to(",
        "    if not is_rival and yields_to(",
        "after a partition two schedulers run for ever",
        trace("misfit_partition_heals"),
    ),
    Mutant(
        "the primary does not yield to a release that is too old",
        "core/queries/misfits.py",
        "    if not rules.counts_votes and release_refusal(rival.version):\n",
        "    if False:\n",
        "neither of the two leaders yields",
        test(
            "core/test_incompatible_members.py::test_in_mode_none_even_the_primary_yields_to_a_leader_with_an_old_release"
        ),
    ),
    Mutant(
        "a leader waits until a release that is too old leads",
        "core/member.py",
        "    resign.on_incompatible_peer(rules, state, refused)\n",
        "",
        "two schedulers run until the next Hello",
        test(
            "core/test_incompatible_members.py::test_a_leader_resigns_before_an_old_release_can_elect_itself"
        ),
    ),
)

LATE_WRITES = (
    Mutant(
        "a start does not wait for a peer's hung scheduler",
        "core/scheduler/hung_peers.py",
        "        return replace(view, hangs=True)\n",
        "        return view\n",
        "the old scheduler's last write destroys a record of the new one",
        trace("shared_waits_for_a_hung_scheduler"),
    ),
    Mutant(
        "a stopped HAD counts as a machine that is off",
        "core/scheduler/hung_peers.py",
        " or max(one.heard_at, one.machine_answered_at) > since",
        "",
        "`systemctl restart` on the old leader lets the next scheduler start",
        test(
            "core/test_hung_peers.py::test_the_start_waits_while_the_machine_of_a_stopped_had_answers"
        ),
    ),
    Mutant(
        "a restarted HAD is believed before it knows of its hung scheduler",
        "core/scheduler/hung_peers.py",
        "if says.role is Role.PRE or not (",
        "if not (",
        "a restart of the old leader's HAD lets the next scheduler start",
        test("core/test_hung_peers.py::test_the_start_waits_until_the_peer_reports_the_end"),
    ),
    Mutant(
        "a standby does not wait after the Resign of a leader that has lost its lease",
        "core/election/resign.py",
        "        delay = return_ms(rules)\n",
        "        delay = Millis(0)\n",
        "a short outage of all links loses the old leader's last writes",
        trace("state_outage_with_a_late_heartbeat"),
    ),
)

LIFECYCLE = (*PROBES, *HOOKS, *FENCES, *RELOADS, *MISFITS, *LATE_WRITES)
