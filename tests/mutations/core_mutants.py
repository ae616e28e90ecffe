"""Mutants of the election and the membership."""

from tests.mutations.mutant import Mutant, aimed_days, explored, test, trace

PROMISES = (
    Mutant(
        "votes whatever it promised",
        "core/election/lease.py",
        "    if promise and not is_owed_to(state, promise, sender):\n",
        "    if promise and not promise.leader:\n",
        "two majorities share this voter, and each elects a leader",
        aimed_days(0, 25),
    ),
    Mutant(
        "votes while its own scheduler may live",
        "core/queries/blockers.py",
        "    if not is_tree_dead(state):\n",
        "    if state.controllee.state is ControlleeState.RUNNING:\n",
        "the winner starts beside a scheduler that is still dying here",
        test("core/test_voter.py::test_a_former_leader_votes_only_after_its_scheduler_is_dead"),
    ),
    Mutant(
        "votes against a live leader",
        "core/election/lease.py",
        "    if leader_lives(state, now) and not is_known_only_indirectly(",
        "    if not leader_lives(state, now) and not is_known_only_indirectly(",
        "one member that cannot reach the leader moves the scheduler",
        test("core/test_voter.py::test_a_voter_with_a_live_leader_refuses_pre_votes_and_votes"),
    ),
    Mutant(
        "believes a clone of the leader",
        "core/election/voter.py",
        " and state.told_at <= state.heard_at:",
        ":",
        "a second daemon under the leader's name is elected beside it",
        test("core/test_voter.py::test_a_clone_of_a_leader_that_peers_still_reach_gets_no_vote"),
    ),
    Mutant(
        "votes under a vote embargo",
        "core/queries/blockers.py",
        "    if is_vote_embargoed(rules, state, now) or state.role is Role.PRE:\n",
        "    if state.role is Role.PRE:\n",
        "a member that has lost its record may have promised its vote to another",
        test("core/test_voter.py::test_a_member_without_a_record_gives_no_vote_for_a_lease"),
    ),
    Mutant(
        "votes before it is ready",
        "core/queries/blockers.py",
        "    if is_vote_embargoed(rules, state, now) or state.role is Role.PRE:\n",
        "    if now < state.embargo_until:\n",
        "a scheduler of the last run may still be alive here",
        test("core/test_voter.py::test_a_member_in_pre_grants_nothing"),
    ),
    Mutant(
        "votes without a working disk",
        "core/election/lease.py",
        "    if state.fitness.store:\n        return VoteDenial.NO_STORE\n",
        "",
        "a promise that is nowhere written is forgotten",
        test(
            "core/test_voter.py::test_a_voter_with_a_full_disk_refuses_votes_and_retries_the_write"
        ),
    ),
    Mutant(
        "votes before its vote is durable",
        "core/election/lease.py",
        "state.persist(record, vote)\n",
        "state.persist(record)\n    state.do(vote)\n",
        "after a crash before the write, it votes again for another candidate",
        test("core/test_voter.py::test_a_vote_is_sent_only_after_it_is_on_disk"),
    ),
    Mutant(
        "acks before its promise is durable",
        "core/election/lease.py",
        "alive.term)), ack)\n",
        "alive.term)))\n    state.do(ack)\n",
        "the leader counts on a promise that a crash forgets",
        test("core/test_voter.py::test_an_ack_names_the_leader_only_after_the_promise_is_on_disk"),
    ),
    Mutant(
        "acks without a promise",
        "core/election/lease.py",
        "    state.promise = Promise(alive.term, leader, until,",
        "    state.promise = Promise(alive.term, leader, state.now,",
        "the leader's lease is extended, but the voter's promise is not",
        test(
            "core/test_voter.py::test_a_restart_honours_the_stored_promise",
            "core/test_voter.py::test_a_voter_grants_nobody_else_before_its_promise_ends",
            "core/test_leader.py::test_a_clean_stop_writes_down_what_is_still_promised",
        ),
    ),
    Mutant(
        "a stall moves a peer's last message into the future",
        "core/member.py",
        "heard_at=min(state.now, Millis(peer.heard_at + late))",
        "heard_at=Millis(peer.heard_at + late)",
        "a dead peer seems reachable for as long as the stall, so a drain may leave no leader",
        test(
            "core/test_candidate.py::test_a_stall_does_not_move_the_time_of_a_peers_last_message_into_the_future"
        ),
    ),
    Mutant(
        "any probe reply is taken for the answer to our probe",
        "core/election/candidate.py",
        "        return  # Not an answer to our last probes.\n",
        "        pass\n",
        "old replies in a dead leader's name prevent the failover",
        test("core/test_candidate.py::test_a_leader_that_answers_a_probe_is_left_alone"),
    ),
    Mutant(
        "a longer lease is not written down",
        "core/election/lease.py",
        "    longest = longest_owed(state, alive.lease_ms)\n",
        "    longest = state.record.longest_lease_ms or alive.lease_ms\n",
        "after a crash, its promise ends too early",
        test("core/test_voter.py::test_a_longer_lease_is_written_before_it_is_promised"),
    ),
    Mutant(
        "acks a long lease while a shorter one is being written",
        "core/election/lease.py",
        "alive.lease_ms <= max(record.longest_lease_ms, agreed_lease(state))\n",
        "True\n",
        "a power cut leaves the shorter lease on disk, and its promise ends too early",
        test(
            "core/test_voter.py::test_a_long_lease_is_not_acked_while_a_shorter_one_is_being_written"
        ),
    ),
    Mutant(
        "in mode lock, a failed candidacy raises the holder's term",
        "core/election/leader.py",
        "peer_state.led if rules.counts_votes else peer_state.known_term",
        "peer_state.known_term",
        "a scheduler starts in a term that the lock lacks, so the fencing token may fall",
        test(
            "core/test_lock.py::test_the_holder_of_a_pause_keeps_its_term_after_a_failed_candidacy"
        ),
    ),
    Mutant(
        "counts acks of an earlier leadership",
        "core/election/leader.py",
        "    if ack.term != state.term and ",
        "    if not ack.term and ",
        "the promise of that ack has ended, so two schedulers may run",
        test(
            "core/test_leader.py::test_an_ack_with_a_wrong_leader_term_or_time_does_not_extend_the_lease"
        ),
    ),
    Mutant(
        "a vote includes no promise",
        "core/election/lease.py",
        "    until = promise_end(state, sender, asked.lease_ms)\n",
        "    until = state.now\n",
        "the winner's first lease is backed by nobody",
        test("core/test_voter.py::test_a_voter_grants_nobody_else_before_its_promise_ends"),
    ),
    Mutant(
        "any secret is a proof",
        "core/election/lease.py",
        "    return bool(secret) and hashlib",
        "    return bool(secret) or hashlib",
        "a forged or mixed-up notice voids the promises to a living leader",
        test("core/test_promise_checks.py::test_a_death_notice_without_the_secret_is_ignored"),
    ),
    Mutant(
        "no allowance for drift",
        "core/vocabulary.py",
        "    return Millis(lease_ms + max(20, -(-lease_ms // 100)))\n",
        "    return lease_ms\n",
        "the promise of a voter with a fast clock ends before the leader's lease",
        test("core/test_vocabulary.py"),
    ),
    Mutant(
        "a term is taken twice",
        "core/vocabulary.py",
        "candidate if candidate > above else",
        "candidate if candidate >= above else",
        "the fencing token of two leaderships is the same",
        test("core/test_vocabulary.py"),
    ),
)

RESTARTS = (
    Mutant(
        "a restart forgets its promise",
        "core/member.py",
        "    if found is not None:\n        restore_promise(",
        "    if False:\n        restore_promise(",
        "a voter restarts, and elects a second leader",
        explored(5),
    ),
    Mutant(
        "no vote embargo after a lost record",
        "core/member.py",
        "embargo_until=Millis(now + silence) if embargoed and not needs_nobody else LONG_AGO,\n",
        "embargo_until=LONG_AGO,\n",
        "a member that lost its disk may have promised anything",
        test(
            "core/test_voter.py::test_a_restart_after_a_lost_record_keeps_the_vote_embargo",
            "core/test_voter.py::test_a_member_without_a_record_gives_no_vote_for_a_lease",
        ),
    ),
    Mutant(
        "an instant of another boot is believed",
        "core/member.py",
        "    exact = found.clean and same_boot\n",
        "    exact = found.clean\n",
        "after a reboot the clock starts anew: the promise seems over, or never ends",
        test(
            "core/test_promise_checks.py::test_a_stored_promise_lasts_its_full_length_again_after_a_reboot"
        ),
    ),
    Mutant(
        "a promise is too short after a crash",
        "core/member.py",
        "if exact else Millis(state.now + promise_length(Millis(longest)))\n",
        "if exact else Millis(state.now + rules.round_ms)\n",
        "it votes while the leader still relies on its promise",
        test("core/test_voter.py::test_a_restart_honours_the_stored_promise"),
    ),
    Mutant(
        "a clean stop forgets its promise",
        "core/election/resign.py",
        "        promised_until=promise.until if promise else Millis(0),\n",
        "        promised_until=Millis(0),\n",
        "`systemctl restart` of a voter makes room for a second leader",
        test(
            "core/test_voter.py::test_a_restarted_voter_remembers_to_which_daemon_it_has_promised"
        ),
    ),
    Mutant(
        "a clean stop forgets the vote embargo",
        "core/election/resign.py",
        "        embargo_until=Millis(max(0, state.embargo_until)),\n",
        "        embargo_until=Millis(0),\n",
        "a member that has lost its record votes too early after a restart",
        test("core/test_promise_checks.py::test_a_clean_restart_does_not_shorten_the_vote_embargo"),
    ),
    Mutant(
        "something is promised after the last record",
        "core/member.py",
        "        on_quitting(state, event)\n        return state.decision()\n",
        "        on_quitting(state, event)\n",
        "a vote given while the clean record is on its way is in no record",
        test("core/test_leader.py"),
    ),
)

AUTHORITY = (
    Mutant(
        "the lease lasts twice as long",
        "core/election/lease.py",
        "            ends.append(latest_first[others_needed - 1])\n",
        "            ends.append(Millis(latest_first[others_needed - 1] + rules.lease_ms))\n",
        "its voters are free while it still leads",
        aimed_days(0, 6),
    ),
    Mutant(
        "the lease begins later than the heartbeat was sent",
        "core/election/lease.py",
        "    until = Millis(ack.sent_at + lease_ms)\n",
        "    until = Millis(leading.alive_due + lease_ms)\n",
        "a delayed ack makes the lease longer than the voter's promise",
        test(
            "core/test_promise_checks.py::test_the_lease_begins_when_the_heartbeat_is_sent_not_when_its_ack_arrives"
        ),
    ),
    Mutant(
        "a lease with one ack too few",
        "core/election/lease.py",
        "        others_needed = len(one) // 2 + 1 - (rules.me in one)\n",
        "        others_needed = max(1, len(one) // 2 - (rules.me in one))\n",
        "a minority of five keeps its leader beside the majority's",
        test(
            "core/test_leader.py::test_the_lease_begins_at_the_newest_send_time_that_a_majority_has_acked"
        ),
    ),
    Mutant(
        "counts the ack of a member that follows another leader",
        "core/election/leader.py",
        "    if peer_state.leader != rules.me:\n",
        "    if peer_state.leader is rules:\n",
        "that voter has given its promise to the other leader",
        test(
            "core/test_leader.py::test_an_ack_with_a_wrong_leader_term_or_time_does_not_extend_the_lease"
        ),
    ),
    Mutant(
        "an ack under a vote embargo names the leader",
        "core/election/voter.py",
        "    if is_vote_embargoed(rules, state, state.now):\n",
        "    if state.now < 0:\n",
        "it may have voted for a later candidate and forgotten it",
        test("core/test_voter.py::test_an_ack_under_a_vote_embargo_promises_nothing"),
    ),
    Mutant(
        "the end of the lease is noticed a lease too late",
        "core/member.py",
        "state.now >= state.leading.authority_until:\n",
        "state.now >= state.leading.authority_until + rules.lease_ms:\n",
        "a leader that was frozen goes on without a lease",
        test(
            "core/test_leader.py::test_mode_majority_an_isolated_leader_kills_its_scheduler_and_steps_down"
        ),
    ),
    Mutant(
        "no margin between SIGKILL and the end of the lease",
        "core/election/lease.py",
        "    deadline = max(leading.deadline, due)\n",
        "    deadline = max(leading.deadline, until)\n",
        "the old scheduler is still dying when the next one starts",
        test("core/test_leader.py::test_an_ack_that_extends_the_lease_moves_the_deadline"),
    ),
    Mutant(
        "a lease is acked before its configuration is on disk",
        "core/election/lease.py",
        " and state.durable >= state.config_serial else 0",
        " else 0",
        "after a crash, its promise covers only the old lease",
        test("core/test_reload.py"),
    ),
    Mutant(
        "the second write of a change hides the lease of the first",
        "core/membership/pool_config.py",
        "config=config, longest_lease_ms=owed,",
        "config=config,",
        "acks wait for a slow disk: a reload ends the scheduler",
        test("core/test_reload.py"),
    ),
    Mutant(
        "the first deadline counts from the victory",
        "core/election/leader.py",
        "        deadline=due,\n",
        "        deadline=Millis(state.now + rules.lease_ms - rules.margin_ms),\n",
        "votes that took long to come make the first lease too long",
        test("core/test_candidate.py", "core/test_leader.py"),
    ),
    Mutant(
        "a deadline is never extended",
        "core/election/lease.py",
        "        state.do(Extend(state.term, deadline))\n",
        "        pass\n",
        "every scheduler is killed after a lease",
        trace("case11_alive_in_time"),
    ),
    Mutant(
        "mode none: the lease lasts twice as long",
        "core/election/lease.py",
        "    until = Millis(state.now + rules.lease_ms)\n",
        "    until = Millis(state.now + 2 * rules.lease_ms)\n",
        "a frozen leader's scheduler runs beside the next one",
        aimed_days(0, 25),
    ),
    Mutant(
        "mode none: the leader with the higher priority yields",
        "core/election/leader.py",
        "    elif not outranks(rules,",
        "    elif outranks(rules,",
        "after a partition the wrong one stays, or none",
        trace("case10_leader_hears_a_leader"),
    ),
    Mutant(
        "mode none: yields to a rival at the first report of a third member",
        "core/election/leader.py",
        "told_of=(rival, heard_at))\n    return False\n",
        "told_of=(rival, heard_at))\n    return True\n",
        "a member that wakes up reports a dead leader, and the new leader stops its scheduler",
        trace("fault_frozen_while_the_leader_died_none"),
    ),
    Mutant(
        "mode majority: an earlier leadership ends a later one",
        "core/election/leader.py",
        "        if rival.term > state.term:\n",
        "        if rival.term != state.term:\n",
        "a late heartbeat of an old term moves the scheduler",
        test(
            "core/test_leader.py::test_mode_majority_a_later_leadership_ends_an_earlier_one",
            "core/test_random_events.py",
        ),
    ),
)

CANDIDATES = (
    Mutant(
        "wins with one vote too few",
        "core/election/candidate.py",
        "        return rules.has_majority(candidacy.grants) and",
        "        return len(candidacy.grants) >= rules.majority - 1 and",
        "two candidates win at once",
        aimed_days(0, 6),
    ),
    Mutant(
        "asks again before others could answer",
        "core/election/candidate.py",
        "max(wait, candidacy.trip_ms + OVERTAKEN_MS)",
        "wait",
        "where an answer takes longer than a round nobody is ever elected",
        test("core/test_candidate.py::test_a_late_answer_makes_the_rounds_longer"),
    ),
    Mutant(
        "a primary that cannot write asks for its place",
        "core/election/primary.py",
        "    if state.durable < state.promise_serial:\n",
        "    if state.durable < 0:\n",
        "the scheduler is moved every lease while its disk hangs",
        trace("story_a_primary_whose_disk_hangs"),
    ),
    Mutant(
        "after a split vote, both candidates ask again at the same moment",
        "core/election/candidate.py",
        "    if bound_to_others(candidacy):",
        "    if not rules.voters:",
        "nobody leads although a majority hears each other",
        test(
            "simulator/tests/test_lasting_cuts.py::test_two_candidates_without_a_link_do_not_split_the_votes_for_ever"
        ),
    ),
    Mutant(
        "counts its own vote before it is durable",
        "core/election/candidate.py",
        "    granted = (rules.me,) if durable else ()\n",
        "    granted = (rules.me,)\n",
        "after a crash, it gives a second vote to another candidate",
        test("core/test_candidate.py", "core/test_voter.py"),
    ),
    Mutant(
        "counts votes for an earlier request",
        "core/election/candidate.py",
        "    if (vote.term, vote.sent_at) == (candidacy.term, candidacy.since):\n",
        "    if vote.term == candidacy.term:\n",
        "the voter's promise begins and ends before the leader's lease",
        test(
            "core/test_candidate.py::test_a_vote_with_another_term_or_send_time_is_ignored",
            "core/test_candidate.py::test_a_repeated_vote_request_needs_a_new_vote_and_gives_a_later_deadline",
        ),
    ),
    Mutant(
        "leads on votes that came too late",
        "core/election/candidate.py",
        "    elif authority_until - claimed_margin(rules, candidacy.lease_ms) <= state.now:\n",
        "    elif authority_until + rules.lease_ms <= state.now:\n",
        "it starts after its deadline",
        test(
            "core/test_candidate.py::test_a_candidate_withdraws_if_the_votes_arrive_after_its_deadline"
        ),
    ),
    Mutant(
        "is a candidate despite its promise to another member",
        "core/queries/blockers.py",
        "    if promise and promise.leader != rules.me:\n",
        "    if promise and not promise.leader:\n",
        "its own vote counts twice",
        test(
            "core/test_promise_checks.py::test_a_promise_to_another_member_blocks_a_candidacy_until_it_ends"
        ),
    ),
    Mutant(
        "is a candidate under a vote embargo",
        "core/queries/blockers.py",
        "    if now < state.embargo_until:\n",
        "    if now < 0:\n",
        "its own vote may be promised to another",
        test("core/test_candidate.py"),
    ),
    Mutant(
        "is a candidate while its own scheduler is dying",
        "core/queries/blockers.py",
        "    if state.controllee.state is not ControlleeState.STOPPED:\n",
        "    if state.controllee.state is ControlleeState.RUNNING:\n",
        "it starts a second scheduler on its own host",
        test(
            "core/test_candidate.py::test_a_member_says_why_it_cannot_be_a_candidate_while_it_or_its_scheduler_stops",
            "core/test_candidate.py::test_a_scheduler_that_cannot_be_killed_ends_the_candidacy",
        ),
    ),
    Mutant(
        "mode none: does not wait for those it reaches",
        "core/election/candidate.py",
        "    silent = unanswered(rules, state, candidacy)\n",
        "    silent = ()\n",
        "two members lead although they reach each other",
        test(
            "core/test_candidate.py::test_mode_none_waits_for_the_answer_of_every_reachable_member"
        ),
    ),
    Mutant(
        "mode none: a round without an answer is absence",
        "core/election/candidate.py",
        "    return silent == (leader,) or state.now - state.since >= rules.lease_ms\n",
        "    return True\n",
        "a connection that stalls for a second makes two leaders",
        trace("fault_link_blinks_none"),
    ),
    Mutant(
        "mode none: a leader ignores the terms of members that follow nobody",
        "core/election/leader.py",
        "        take_higher_term(rules, state)\n\n\ndef yield_to",
        "        pass\n\n\ndef yield_to",
        "a leader that has lost its record reuses a term, and the others never follow it",
        test(
            "core/test_leader.py::"
            "test_mode_none_a_leader_goes_above_the_terms_of_those_who_follow_nobody"
        ),
    ),
    Mutant(
        "a candidate withdraws without telling its voters",
        "core/election/roles.py",
        "        state.send(rules.peers, Withdraw(candidacy.term))\n",
        "        pass\n",
        "its voters are bound for a lease: nobody leads",
        test(
            "core/test_candidate.py::test_a_candidate_that_a_majority_refuses_withdraws_and_tries_again"
        ),
    ),
    Mutant(
        "mode none: is a candidate at once after a long freeze",
        "core/member.py",
        "    if late >= rules.lease_ms and not rules.counts_votes:\n",
        "    if late < 0:\n",
        "a member that was frozen leads beside the one elected meanwhile",
        test("core/test_candidate.py::test_after_a_stall_of_a_lease_mode_none_listens_for_a_lease"),
    ),
    Mutant(
        "a stall does not extend the wait for the leader",
        "core/member.py",
        "    state.patience_until = Millis(state.patience_until + extra)\n",
        "",
        "a busy host moves the leader",
        test(
            "core/test_candidate.py::test_a_member_waits_longer_for_the_leader_by_its_own_stall_up_to_one_lease"
        ),
    ),
)

ENDINGS = (
    Mutant(
        "a cut-off leader calls itself unfit",
        "core/election/resign.py",
        "Cause.LOST_AUTHORITY if state.leading.deadline <= state.now else Cause.UNFIT",
        "Cause.UNFIT",
        "the history and the monitor blame the member for the network",
        test(
            "core/test_leader.py::test_a_kill_by_the_daemon_is_a_lost_lease_from_the_deadline_on_and_unfitness_before"
        ),
    ),
    Mutant(
        "steps down without killing its scheduler",
        "core/election/roles.py",
        "        state.do(EndLeadership(state.term, kill=True, because=because))\n",
        "",
        "the scheduler runs until its deadline, beside a member that follows another",
        trace("case10_leader_hears_a_leader"),
    ),
    Mutant(
        "resigns before its scheduler is dead",
        "core/election/resign.py",
        "    actions.stop(rules, state, leaving)\n",
        "    actions.stop(rules, state, leaving)\n    resign(rules, state, leaving)\n",
        "the successor starts beside it",
        aimed_days(0, 8),
    ),
    Mutant(
        "a third member ends a leadership without the secret",
        "core/election/resign.py",
        "    if proof.leader != sender and not proves(state, proof):\n",
        "    if proof.leader == '':\n",
        "one mistaken member frees the voters of a living leader",
        test(
            "core/test_promise_checks.py::test_a_resignation_that_a_third_member_passes_on_needs_the_secret"
        ),
    ),
    Mutant(
        "a notice needs no secret",
        "core/election/resign.py",
        "    if not proves(state, proof) or Leadership",
        "    if Leadership",
        "any datagram frees the voters of a living leader",
        test("core/test_promise_checks.py::test_a_death_notice_without_the_secret_is_ignored"),
    ),
    Mutant(
        "a reused term is followed only by those who knew its first secret",
        "core/election/voter.py",
        "    if secret_hash not in ended:",
        "    if ended and secret_hash not in ended:",
        "a member never follows the leader",
        test(
            "core/test_voter.py::"
            "test_mode_none_a_reused_term_is_followed_by_a_member_that_only_heard_of_its_end"
        ),
    ),
    Mutant(
        "a late heartbeat of a dead leader is followed",
        "core/election/voter.py",
        "    if theirs in state.released:\n",
        "    if theirs in ():\n",
        "the voters are bound to a dead leader",
        test(
            "core/test_voter.py::test_heartbeats_and_vote_requests_of_a_dead_leadership_have_no_effect"
        ),
    ),
    Mutant(
        "what cannot be killed counts as dead",
        "core/scheduler/lifecycle.py",
        "state=ControlleeState.STOP_FAILED)\n",
        "state=ControlleeState.STOPPED)\n",
        "a handover moves beside a scheduler in state D",
        test("core/test_candidate.py::test_a_scheduler_that_cannot_be_killed_ends_the_candidacy"),
    ),
    Mutant(
        "a member may use a term that belongs to another",
        "core/member.py",
        "            return term > 0 and term % TERM_STRIDE == rules.term_offset(sender)\n",
        "            return term > 0\n",
        "two leaders share a term, so a death proof for one frees the voters of the other",
        test("core/test_voter.py::test_a_message_with_a_term_that_is_not_the_senders_is_ignored"),
    ),
    Mutant(
        "a vote for a term that was led",
        "core/election/voter.py",
        "    newest = max(state.record.term, state.record.led, state.term)\n",
        "    newest = state.record.term\n",
        "the fencing token goes backwards",
        test("core/test_voter.py::test_no_vote_is_given_for_a_term_below_one_that_had_a_leader"),
    ),
    Mutant(
        "an implausible term is believed",
        "core/queries/terms.py",
        "if term <= proven + TERM_LEAP)",
        "if term)",
        "one forged number, and no term is left that a decoder takes",
        test(
            "core/test_terms.py",
            "simulator/tests/test_false_terms.py::test_an_impossibly_high_term_does_not_raise_the_terms_of_others",
        ),
    ),
    Mutant(
        "an own record is not believed",
        "core/queries/terms.py",
        "max(record.term, record.led, state.term, written, agreed)",
        "max(record.led, state.term, written, agreed)",
        "a term that was promised is used again",
        test("core/test_terms.py::test_a_record_is_believed_whatever_it_says"),
    ),
    Mutant(
        "a member without a record learns the terms from an implausible report",
        "core/queries/terms.py",
        " if p.peer_state and credible(state, p.peer_state.known_term)]\n",
        " if p.peer_state]\n",
        "it takes a term that it has led before, as the true number was not believed",
        test(
            "core/test_terms.py::test_a_member_without_a_record_does_not_learn_the_terms_from_an_implausible_report"
        ),
    ),
    Mutant(
        "a withdrawal of somebody else frees a voter",
        "core/election/voter.py",
        "    if promise is None or (promise.term, promise.leader) != (withdrawn.term, sender):\n",
        "    if promise is None:\n",
        "the loser's withdrawal voids the promise to the winner",
        test(
            "core/test_voter.py::test_only_the_withdrawal_of_its_own_candidate_and_term_frees_a_voter",
            "core/test_random_events.py",
        ),
    ),
    Mutant(
        "HAD_POST_STOP gets the term of whoever leads by now",
        "core/scheduler/actions.py",
        "term = of or state.term",
        "term = state.term",
        "the hook has the new leader's fencing token, and undoes that leader's set-up",
        test(
            "core/test_hooks_and_probes.py::test_post_stop_gets_the_term_of_its_scheduler_although_another_member_leads"
        ),
    ),
    Mutant(
        "two lists that spell the names differently: both stay",
        "core/queries/misfits.py",
        "        return theirs.members < rules.identity.members\n",
        "        return False\n",
        "two schedulers for ever",
        test(
            "core/test_incompatible_members.py::test_exactly_one_leader_stays_if_the_lists_spell_the_names_differently"
        ),
    ),
    Mutant(
        "a restart overtakes HAD_POST_STOP",
        "core/scheduler/lifecycle.py",
        "None if actions.is_pending(state, ActionKind.POST_STOP) else state.restart_at\n",
        "state.restart_at\n",
        "the hook takes down what the running scheduler needs",
        test("core/test_hooks_and_probes.py::test_a_restart_waits_for_post_stop"),
    ),
    Mutant(
        "a start that the supervisor cannot make is tried again and again",
        "core/scheduler/fitness_changes.py",
        "(state.restart_at is not None or starts)\n",
        "state.restart_at is not None\n",
        "nothing runs while a fit member could lead",
        test(
            "core/test_leader.py::test_a_restart_that_the_supervisor_cannot_make_is_not_tried_again"
        ),
    ),
)

MEMBERS = (
    Mutant(
        "an older list is taken",
        "core/membership/pool_config.py",
        "    if config.id < id_of(mine) or not is_ours(",
        "    if not is_ours(",
        "a member counts votes by a list that the others have left",
        test("core/test_pool_config.py::test_only_a_newer_configuration_is_taken"),
    ),
    Mutant(
        "one majority is enough during a change",
        "core/membership/pool_config.py",
        "for one in (now, before) if one])",
        "for one in (now,) if one])",
        "the old and the new list each elect a leader",
        test("core/test_pool_config.py::test_during_a_change_a_majority_of_each_list_is_needed"),
    ),
    Mutant(
        "a leader goes on although its new voters have promised nothing",
        "core/membership/pool_config.py",
        "new.is_alone or majority_until(new, acked) >= leading.authority_until\n",
        "True\n",
        "its lease runs out, so the change stops the scheduler",
        test(
            "core/test_pool_config.py::test_a_change_proceeds_once_majorities_of_both_lists_have_stored_it_and_acked"
        ),
    ),
    Mutant(
        "a leader changes a list that it has not offered in its own term",
        "core/membership/pool_config.py",
        "    if config.term != mine:\n        return replace(config, term=mine)\n",
        "",
        "what an earlier leader offered counts as newer than what is agreed",
        test(
            "core/test_pool_config.py::test_before_a_change_a_leader_offers_what_it_found_in_its_own_term"
        ),
    ),
    Mutant(
        "a candidate with an older list gets a vote",
        "core/election/voter.py",
        "    if state.record.config is not None and asked.config < state.record.config.id:\n",
        "    if False:\n",
        "it counts the votes of members that were removed",
        test("core/test_pool_config.py::test_a_candidate_with_an_older_configuration_gets_no_vote"),
    ),
    Mutant(
        "only the leader tells a member that it was removed",
        "core/membership/pool_config.py",
        "[name for name in old.peers if name not in new.peers]",
        "[]",
        "mode none: cut off from the leader alone, it runs a second scheduler",
        trace("members_removed_without_the_leaders_word_none"),
    ),
    Mutant(
        "a member that is being removed may lead",
        "core/membership/pool_config.py",
        "members=now.members, witnesses=now.witnesses + leaving)",
        "members=now.members + leaving, witnesses=now.witnesses)",
        "the change that removes it ends its scheduler",
        test(
            "core/test_pool_config.py::test_a_member_that_is_only_in_the_old_list_votes_and_never_leads"
        ),
    ),
    Mutant(
        "mode none: a list counts before all have it",
        "core/membership/pool_config.py",
        "        return all(name in offer.holders for name in there)\n",
        "        return any(name in offer.holders for name in there)\n",
        "members that hear each other go by two lists",
        test("core/test_pool_config.py::test_mode_none_a_change_waits_for_all_reachable_members"),
    ),
    Mutant(
        "the end of an earlier change is taken for the success of the next",
        "core/membership/pool_config.py",
        "if is_done and change and change.settings == config.now else None",
        "if is_done and change else None",
        "an expired pause stays in the agreed configuration",
        test("core/test_hold_with_lost_members.py"),
    ),
    Mutant(
        "a member that was off while all others were replaced stays alone",
        "core/membership/pool_config.py",
        "    return has_listened and not was_alone and not reached(rules, state, state.now)\n",
        "    return False\n",
        "mode none: it starts a second scheduler",
        trace("members_all_others_replaced_none"),
    ),
)

HOLDS = (
    Mutant(
        "the holder needs the votes of the others",
        "core/membership/pool_config.py",
        "    if settings.hold and not settings.hold.length_ms:\n",
        "    if False:\n",
        "work on the network ends the scheduler",
        test("core/test_hold.py::test_the_holder_leads_though_it_hears_nobody"),
    ),
    Mutant(
        "a hold begins without all voters",
        "core/membership/pool_config.py",
        "        needed += [name for name in electors(own, before) if name not in absent]\n",
        "        pass\n",
        "after one lost disk, a majority does not know of the hold",
        test("core/test_hold.py"),
    ),
    Mutant(
        "others wait no longer than the holder",
        "core/membership/pool_config.py",
        " * 6 // 5",
        "",
        "two schedulers if the clocks are slewed apart",
        test("core/test_hold.py"),
    ),
    Mutant(
        "the holder's last lease outlasts its time",
        "core/election/leader.py",
        "state.now + rules.lease_ms <= state.record.held_until",
        "state.now <= state.record.held_until",
        "the others elect a leader beside the holder",
        test("core/test_hold.py"),
    ),
    Mutant(
        "the time of a hold survives a reboot",
        "core/member.py",
        "not (same_boot and record.held_until)",
        "not record.held_until",
        "the stored end is compared with the clock of another boot",
        test("core/test_hold.py"),
    ),
    Mutant(
        "the holder counts on a hold that it ends",
        "core/membership/pool_config.py",
        "        return replace(record, held_until=Millis(0))\n",
        "        pass\n",
        "the others elect a leader beside the holder",
        test("core/test_hold.py"),
    ),
    Mutant(
        "others are free when the end of a hold is only offered",
        "core/vocabulary.py",
        " or (self.before.hold if self.before else None)",
        "",
        "the others elect a leader beside the holder",
        test("core/test_hold.py"),
    ),
    Mutant(
        "two holds are taken for one",
        "core/membership/hold.py",
        "asked_at=state.now",
        "asked_at=0",
        "the others elect a leader beside the holder",
        test("core/test_hold.py"),
    ),
    Mutant(
        "an outdated member gives a holder up",
        "core/membership/hold.py",
        "    if leader_lives(state, state.now):\n",
        '    return ""\n    if False:\n',
        "it overrules a later pause: two schedulers",
        trace("held_given_up_by_an_outdated_member"),
    ),
    Mutant(
        "an interrupted hold is completed",
        "core/membership/pool_config.py",
        "config.before if is_dropped else config.now",
        "config.now",
        "a voter does not know of the hold",
        trace("held_beginning_interrupted"),
    ),
    Mutant(
        "a holder that was given up leads at once when it returns",
        "core/member.py",
        "    elif rules.holds:  # Wait for the peers. They may know that our hold has ended.\n"
        "        listens = min(listens, CALL_MS)\n",
        "    elif rules.holds:\n        listens = 0\n",
        "another member has become the leader meanwhile",
        test("core/test_hold.py::test_the_holder_that_restarts_alone_leads_after_it_has_listened"),
    ),
    Mutant(
        "after a boot, a paused holder asks nobody",
        "core/queries/blockers.py",
        "        if not (rules.is_alone and state.record.started_without_record):\n",
        "        if True:\n",
        "it was given up while it was off, and leads beside the others if it is cut off",
        test("core/test_hold.py::test_a_paused_holder_that_boots_asks_a_majority"),
    ),
    Mutant(
        "a paused scheduler is started again",
        "core/scheduler/lifecycle.py",
        "    elif rules.paused and state.now < leading.deadline:\n",
        "    elif False:\n",
        "it runs while somebody works on its files",
        test("core/test_hold.py::test_a_paused_scheduler_is_left_alone_until_the_pause_is_over"),
    ),
)

LOCKS = (
    Mutant(
        "the lock is taken although its holder may still lead",
        "core/election/lock.py",
        "self._now >= self._seen_at + promise_length(self._lease_ms):",
        "self._now > self._seen_at:",
        "two members lead",
        test("core/test_lock.py::test_the_lock_is_free_once_its_name_has_not_changed_for_a_lease"),
    ),
    Mutant(
        "an earlier rename counts as the one of this heartbeat",
        "core/election/lock.py",
        "        last = max(self._used, self._newest.number)\n",
        "        last = self._newest.number\n",
        "the holder counts on more time than the others give it",
        test(
            "core/test_lock.py::test_an_earlier_rename_gives_no_time_to_a_later_heartbeat",
        ),
    ),
    Mutant(
        "a shorter lease stands in the name at once",
        "core/election/lock.py",
        "max(Millis(sent_at + lease_ms), self._owed_until)\n",
        "Millis(sent_at + lease_ms)\n",
        "the holder still relies on the longer lease",
        test("core/test_lock.py::test_a_shorter_lease_waits_for_the_longer_one"),
    ),
    Mutant(
        "the lock goes to a member that does not know the newest configuration",
        "core/election/lock.py",
        "            if denial is None and asked.config < current.config:\n",
        "            if False:\n",
        "another member leads although the pool is paused",
        test("core/test_lock.py::test_the_agreed_configuration_lies_beside_the_lock"),
    ),
)

MISTAKES = (
    Mutant(
        "one file changes the mode",
        "core/queries/mode.py",
        'state.record.mode in ("", rules.identity.arbitration.value)',
        "bool(state)",
        "leaders of two modes need no common voter",
        trace("operator01_one_file_in_mode_none"),
    ),
    Mutant(
        "a mode is confirmed by a member that may go back",
        "core/queries/mode.py",
        " and not peer_state.other_mode",
        "",
        "it goes back to the old mode, which its disk still allows",
        test("core/test_agreed_mode.py::test_all_members_must_confirm_a_new_mode"),
    ),
    Mutant(
        "a member forgets which lock is the pool's",
        "core/election/lock.py",
        "            yield from self._ask(Remember(message.peer_state.lock))\n",
        "",
        "it leads on a lock of its own after a reboot",
        trace("operator02_a_lock_of_its_own"),
    ),
    Mutant(
        "an older copy of the lock is believed",
        "core/election/lock.py",
        "        return self._current.number < self._newest.number\n",
        "        return False\n",
        "the older copy says that nobody leads, so a second member takes the lock",
        test("core/test_lock.py"),
    ),
    Mutant(
        "a copy of the lock is taken",
        "core/member.py",
        "state.lock_is_copy = True",
        "state.lock_is_copy = False",
        "the leader renews the original lock, so two members lead",
        trace("operator07_a_copy_of_the_lock"),
    ),
    Mutant(
        "a clone of the holder leads",
        "core/queries/misfits.py",
        "peer.misfit.double and is_recent",
        "is_recent and False",
        "the clone needs no votes, and leads beside the holder",
        test("core/test_hold_with_lost_members.py"),
    ),
    Mutant(
        "a clone learns that it needs no votes",
        "core/membership/pool_config.py",
        "state.was_double = state.was_double or hello.double",
        "state.was_double = hello.double and bool(hello.config)",
        "it leads as soon as nobody refuses it",
        test("core/test_hold_with_lost_members.py"),
    ),
    Mutant(
        "a restored holder does not wait for the others",
        "core/queries/blockers.py",
        'if now < asks_until(rules, state) else ""',
        'if False else ""',
        "its disable may have ended",
        trace("operator05_a_hold_that_has_ended"),
    ),
    Mutant(
        "a holder that is alone writes a newer value",
        "core/membership/pool_config.py",
        'voters) if rules.elects_itself else ""',
        'voters) if False else ""',
        "an outdated disable replaces the configuration that has ended it",
        test("core/test_hold_with_lost_members.py"),
    ),
    Mutant(
        "a disable without a leader begins beside a scheduler",
        "core/membership/hold.py",
        "    return peer_state.controllee.state is ControlleeState.STOPPED\n",
        "    return True\n",
        "the last leader's scheduler cannot be killed",
        test("core/test_hold_with_lost_members.py"),
    ),
    Mutant(
        "both halves may disable",
        "core/membership/hold.py",
        "    if rules.voters[0] in absent:",
        "    if False:",
        "each side of a split runs a scheduler",
        test("core/test_hold_with_lost_members.py"),
    ),
)

NAMES_AND_MOVES = (
    Mutant(
        "every machine under a name has a vote",
        "core/vocabulary.py",
        "dict(self.machines).get(name, machine) == machine\n",
        "bool(name)\n",
        "each side of a split has the vote of one twin",
        trace("twin_has_one_vote"),
    ),
    Mutant(
        "the second twin counts before the first one is given up",
        "core/membership/twins.py",
        "== machine else NEITHER\n",
        "== machine else machine\n",
        "the leader and the second twin agree, and the others still elect with the first",
        test("core/test_twins.py"),
    ),
    Mutant(
        "a peer whose handshake fails is taken for dead",
        "core/queries/fitness.py",
        "if unverified := unverified_peer(rules, state):",
        'if unverified := "":',
        "a reinstalled head leads beside a healthy pool",
        trace("operator13_another_authority_none"),
    ),
    Mutant(
        "a standby is drained without asking",
        "core/membership/drain.py",
        "    if pending.waits_for and state.now",
        "    if False and state.now",
        "two drains at the same moment leave no scheduler",
        trace("operator14_two_drains_at_once"),
    ),
    Mutant(
        "a leader makes way without a cooldown",
        "core/election/resign.py",
        "replace(state.fitness, trouble=trouble, has_made_way=True)",
        "state.fitness",
        "the scheduler moves in circles",
        trace("move_no_circles"),
    ),
    Mutant(
        "an empty collector costs a cooldown",
        "core/election/resign.py",
        "if not asked.shows_on_standby:",
        "if True:",
        "the primary stays not ready after its collector is full again",
        trace("move_empty_collector"),
    ),
    Mutant(
        "only the holder writes a hold into the lock",
        "core/election/lock.py",
        " or (config.now.hold and self._denial(None) is None)",
        "",
        "a head that has lost its disk leads beside the holder of a disable",
        trace("lock_learns_of_a_hold"),
    ),
)

CORE = (
    *NAMES_AND_MOVES,
    *PROMISES,
    *RESTARTS,
    *AUTHORITY,
    *CANDIDATES,
    *ENDINGS,
    *MEMBERS,
    *HOLDS,
    *LOCKS,
    *MISTAKES,
)
