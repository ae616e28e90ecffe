"""Mutants of the supervisor, its init process, its client in HAD, and the record file."""

from tests.mutations.mutant import Mutant, test

CONTROLLEE_MANAGER = (
    Mutant(
        "a kill is reported as the stop that was asked for",
        "supervisor/controllee_manager.py",
        "self._report_released(tree.term, tree.stop_reason, **kill)",
        "self._report_released(tree.term, tree.stop_reason)",
        "nobody learns that the scheduler could not save everything",
        test("supervisor/test_controllee.py::test_sigkill_follows_only_after_the_stop_timeout"),
    ),
    Mutant(
        "the death notice is sent before the scheduler is dead",
        "supervisor/controllee_manager.py",
        "        self._tree.is_orphan = True\n        self._kill(self._tree)\n",
        "        self._tree.is_orphan = True\n        self._send_death_notice()\n"
        "        self._kill(self._tree)\n",
        "a peer starts beside a scheduler that hangs in the kernel",
        test(
            "supervisor/test_unkillable_scheduler.py::test_the_death_notice_waits_until_the_scheduler_is_gone"
        ),
    ),
    Mutant(
        "the service address outlives its daemon",
        "supervisor/controllee_manager.py",
        "if spec and spec.address:",
        "if spec and not spec:",
        "the next leader starts at once, and two machines have the address",
        test("e2e/test_service_address.py::test_the_address_is_never_on_two_hosts[daemon killed]"),
    ),
    Mutant(
        "the routing rule outlives the service address",
        "supervisor/netlink.py",
        "    _remove_rule(ip)\n\n",
        "\n",
        "SlurmUser cannot reach slurmdbd from a head node whose HAD has died",
        test("e2e/test_source_address.py::test_the_rule_ends_with_the_service_address[4]"),
    ),
    Mutant(
        "the scheduler outlives its daemon",
        "supervisor/controllee_manager.py",
        "        self._tree.is_orphan = True\n        self._kill(self._tree)\n",
        "        self._tree.is_orphan = True\n",
        "the scheduler runs until its deadline, so the failover takes a lease",
        test(
            "supervisor/test_whole_tree.py::test_the_tree_is_dead_before_the_notice_reveals_the_secret[forks]"
        ),
    ),
    Mutant(
        "a start beside a dying scheduler",
        "supervisor/controllee_manager.py",
        '        if tree and tree.kill_loop:\n            return "the previous',
        '        if tree and not tree:\n            return "the previous',
        "two schedulers run on one host",
        test(
            "supervisor/test_unkillable_scheduler.py::test_a_failed_stop_blocks_the_secret_and_the_next_start"
        ),
    ),
    Mutant(
        "a start after its deadline",
        "supervisor/controllee_manager.py",
        'return "the lease has already run out" if deadline <= boottime_ms() else ""\n',
        'return ""\n',
        "a command that waited in a frozen supervisor is obeyed when another leads",
        test("supervisor/test_commands.py::test_a_start_after_its_deadline_is_refused"),
    ),
    Mutant(
        "the secret is revealed when the stop is asked",
        "supervisor/controllee_manager.py",
        '            tree.stop_reason = because or "stopped by command"\n',
        '            tree.stop_reason = because or "stopped by command"\n'
        "            self._terms.release(term)\n"
        "            self._report_released(term, because)\n",
        "peers start while the scheduler still stops",
        test(
            "supervisor/test_unkillable_scheduler.py::test_a_failed_stop_blocks_the_secret_and_the_next_start"
        ),
    ),
    Mutant(
        "only the init enforces the deadline",
        "supervisor/controllee_manager.py",
        "        self._loop.at(tree.deadline + _GUARD_MS, check)\n",
        "        self._loop.at(tree.deadline + 60_000, check)\n",
        "the scheduler runs on if the daemon and the init are frozen",
        test(
            "supervisor/test_daemon_failures.py::test_the_supervisor_kills_if_daemon_and_init_are_frozen"
        ),
    ),
    Mutant(
        "nobody looks for processes of the last run",
        "supervisor/previous_run.py",
        "    left = recorded_leftover(spec.state_dir, reaper)\n",
        "    left = None\n",
        "a scheduler of the last run runs beside the next one",
        test(
            "supervisor/test_previous_run.py::test_a_recorded_process_is_killed_before_the_supervisor_is_ready"
        ),
    ),
)

SUPERVISOR_ITSELF = (
    Mutant(
        "a queued start is obeyed after the hang-up",
        "supervisor/supervisor.py",
        "        if packet is None:\n            return None\n",
        "        if packet is None:\n            break\n",
        "a scheduler starts whose death is announced",
        test("supervisor/test_commands.py::test_the_unread_orders_of_a_dead_daemon_are_dropped"),
    ),
    Mutant(
        "a start that was taken back is obeyed",
        "supervisor/supervisor.py",
        "            stopped.add(term)\n",
        "            stopped.add(0)\n",
        "a supervisor that wakes up starts what its daemon has given up",
        test("supervisor/test_commands.py::test_a_start_that_was_taken_back_is_not_obeyed"),
    ),
    Mutant(
        "a released term starts again",
        "supervisor/controllee_manager.py",
        "        self.released = max(term, self.term, self.released)\n",
        "        self.released = self.released\n",
        "its secret is known: a peer leads already",
        test("supervisor/test_terms.py"),
    ),
    Mutant(
        "one secret for two leaderships",
        "supervisor/controllee_manager.py",
        "        self.secret = os.urandom(32).hex()\n        return secret\n",
        "        return secret\n",
        "the death proof of the first leadership frees the voters of the second",
        test(
            "supervisor/test_terms.py",
            "supervisor/test_whole_tree.py::test_a_stop_reveals_the_secret_and_ends_the_term[forks]",
        ),
    ),
    Mutant(
        "a leadership goes on under a lower term",
        "supervisor/controllee_manager.py",
        "        if to <= term:\n",
        "        if to == term:\n",
        "the fencing token goes backwards",
        test("supervisor/test_terms.py"),
    ),
    Mutant(
        "a second supervisor on the same state directory",
        "supervisor/previous_run.py",
        "            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)\n",
        "            fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)\n",
        "two supervisors of one member start two schedulers",
        test(
            "supervisor/test_previous_run.py::test_a_second_had_on_the_same_state_directory_names_the_first_and_exits"
        ),
    ),
    Mutant(
        "a process is killed for its pid alone",
        "supervisor/previous_run.py",
        "    if started and start_time(pid) == started:",
        "    if started:",
        "an unrelated process that has the pid now is killed",
        test(
            "supervisor/test_previous_run.py::test_another_process_with_the_recorded_pid_is_left_alone"
        ),
    ),
)

INIT = (
    Mutant(
        "the init does not say when it has killed",
        "supervisor/init.py",
        '            body["killed_at"] = boottime_ms()\n',
        "",
        "nobody can tell whether the kill came in time",
        test("supervisor/test_kill_time.py::test_the_time_of_the_first_kill_is_reported"),
    ),
    Mutant(
        "does not wait for the prelude",
        "supervisor/init.py",
        "        if self._prelude_pid:\n            self._loop.after(",
        "        self._prelude_pid = 0\n"
        "        if self._prelude_pid:\n            self._loop.after(",
        "the scheduler reads its state while that is being repaired",
        test("supervisor/test_prelude.py::test_a_prelude_ends_with_the_leadership"),
    ),
    Mutant(
        "the init kills too late",
        "supervisor/init.py",
        "        self._deadline = self._loop.at(at_ms, self._on_deadline)\n",
        "        self._deadline = self._loop.at(at_ms + 60_000, self._on_deadline)\n",
        "the scheduler runs after the end of the lease",
        test(
            "supervisor/test_daemon_failures.py::test_the_init_kills_if_daemon_and_supervisor_are_frozen"
        ),
    ),
    Mutant(
        "an extend is acknowledged, not obeyed",
        "supervisor/init.py",
        '        self._set_deadline(packets.number(body, "deadline"))\n',
        "        if not self._deadline:\n"
        '            self._set_deadline(packets.number(body, "deadline"))\n',
        "every scheduler is killed after a lease",
        test("supervisor/test_commands.py::test_extend_moves_the_deadline"),
    ),
    Mutant(
        "a crash of the main process is ignored in the grace period",
        "supervisor/init.py",
        "        if crashed or not (self._daemonised or in_grace):\n",
        "        if not (self._daemonised or in_grace):\n",
        "a crash that leaves helpers behind is taken for a daemon that went to the background",
        test(
            "supervisor/test_controllee.py::test_a_crash_of_the_first_process_ends_the_whole_tree"
        ),
    ),
    Mutant(
        "a script's child is reported during the stop",
        "supervisor/init.py",
        "        if self._stopping:\n            self._follow(",
        "        if False:\n            self._follow(",
        "a planned restart counts as a crash, and HAD_POST_START runs during the stop",
        test(
            "supervisor/test_controllee.py::test_only_the_children_of_a_script_get_its_stop_signal"
        ),
    ),
)

DAEMON = (
    Mutant(
        "no fdatasync",
        "supervisor/double_slot_file.py",
        "    os.fdatasync(fd)\n",
        "",
        "a vote is sent, and then lost in a power cut",
        test("state_dir/test_record_file.py::test_a_write_fails_if_it_cannot_be_synced"),
    ),
    Mutant(
        "the newest record is written over",
        "supervisor/double_slot_file.py",
        "slot.sequence % SLOTS * SLOT_BYTES)\n",
        "slot.sequence % 1 * SLOT_BYTES)\n",
        "an interrupted write leaves no whole record",
        test(
            "state_dir/test_record_file.py::test_a_torn_slot_leaves_the_other",
            "state_dir/test_record_file.py::test_what_was_written_is_found",
        ),
    ),
    Mutant(
        "a torn record is taken for a clean stop",
        "state_dir/record_file.py",
        "        if found.torn and memory.record:",
        "        if found.torn and not memory.record:",
        "what was torn may have been a promise",
        test("state_dir/test_record_file.py::test_a_torn_slot_leaves_the_other"),
    ),
    Mutant(
        "a failed write is reported as done",
        "state_dir/record_file.py",
        '                failed = f"{self.path}: {error}"\n',
        '                failed = ""\n',
        "votes are sent that are on no disk",
        test(
            "state_dir/test_record_file.py::test_a_failed_write_is_reported_and_a_later_write_succeeds"
        ),
    ),
    Mutant(
        "a failed write sends the messages that waited for it",
        "had/driver.py",
        "            self.hear(PersistFailed(serial, failed))\n"
        "            return\n        carry_out(",
        "            self.hear(PersistFailed(serial, failed))\n        carry_out(",
        "votes are sent that are on no disk",
        test(
            "had/test_driver.py::test_a_message_that_depends_on_a_write_is_sent_only_after_it_succeeds"
        ),
    ),
    Mutant(
        "no watch over supervisor and init",
        "had/supervision/acks.py",
        "            return min(self.end_due, ",
        "            return max(self.end_due, ",
        "a frozen supervisor is noticed when it is too late",
        test(
            "supervisor/test_daemon_failures.py::test_the_daemon_kills_if_supervisor_and_init_are_frozen"
        ),
    ),
    Mutant(
        "a daemon that wakes up first takes its supervisor for dead",
        "had/supervision/client.py",
        "        elif now > self._acks.due + LATE_MS and not was_asleep:\n",
        "        elif now < 0:\n",
        "a machine that slept a second kills its scheduler without need",
        test(
            "had/test_supervisor_client.py::test_after_a_suspend_the_supervisor_gets_time_to_answer"
        ),
    ),
    Mutant(
        "a failed search for processes of the last run is not repeated",
        "supervisor/controllee_manager.py",
        "        if not self._leftover_is_known:\n",
        "        if not self._leftover_is_known:\n            self._leftover_is_known = True\n",
        "a scheduler of the last run runs beside the new one",
        test("supervisor/test_shortages.py::test_a_configuration_is_tried_again"),
    ),
    Mutant(
        "a supervisor that wakes up was not told to stop",
        "had/supervision/client.py",
        "        self._send(stop_body(self._term, because, kill=True))\n"
        "        self._stop_watching()\n",
        "        self._stop_watching()\n",
        "it starts what the daemon has reported as dead",
        test(
            "supervisor/test_daemon_failures.py::test_a_start_that_timed_out_at_a_frozen_supervisor_is_never_carried_out"
        ),
    ),
    Mutant(
        "the daemon reports STOPPED without checking",
        "had/supervision/client.py",
        "        if self._fence is None:\n",
        "        if self._fence:\n            return self._on_killed(because)\n"
        "        if self._fence is None:\n",
        "it resigns beside a living scheduler",
        test(
            "supervisor/test_daemon_failures.py::test_the_daemon_kills_if_supervisor_and_init_are_frozen"
        ),
    ),
)

FENCE = (
    Mutant(
        "PID 1 needs no fence",
        "supervisor/process_tree.py",
        "if kind != fence.SAFE_KIND and not spec.may_be_unfenced:",
        "if kind != fence.SAFE_KIND and not spec.may_be_unfenced and os.getpid() != 1:",
        "the scheduler outlives its init while PID 1 is frozen, and another member starts one",
        test("startup/test_fence_check.py::test_both_refuse_pid_1_of_a_container"),
    ),
    Mutant(
        "a cgroup needs no consent",
        "supervisor/process_tree.py",
        "if kind != fence.SAFE_KIND and not",
        'if kind == "subreaper" and not',
        "a scheduler that has left its cgroup survives a failover",
        test("startup/test_fence_check.py::test_auto_takes_a_cgroup_only_with_consent"),
    ),
    Mutant(
        "a dead init proves its fence",
        "supervisor/previous_run.py",
        "= is_alive and text(",
        "= text(",
        "`check config` says OK in a container that has lost its rights since the last start",
        test("startup/test_fence_check.py::test_a_running_had_proves_its_own_fence"),
    ),
)

CHILDREN = (
    Mutant(
        "an old kernel closes no descriptor",
        "supervisor/child_process.py",
        "        _close_listed_from(low)\n",
        "        pass\n",
        "the scheduler inherits the supervisor's locks and sockets",
        test("supervisor/test_child_process.py::test_only_open_descriptors_are_closed"),
    ),
    Mutant(
        "no descriptor is freed for the listing",
        "supervisor/child_process.py",
        "os.closerange(low, low + 1)",
        "pass",
        "a million calls of close() delay the start",
        test("supervisor/test_child_process.py::test_only_open_descriptors_are_closed"),
    ),
)

LOCKED = test(
    "had/test_memory.py::test_all_code_and_data_of_had_is_locked_and_nothing_of_the_scheduler"
)
MEMORY = (
    Mutant(
        "the init relies on the supervisor's lock of memory",
        "supervisor/init.py",
        "            lock_memory()\n",
        "",
        "a fork inherits no lock, so the kill waits for a stalled disk",
        LOCKED,
    ),
    Mutant(
        "code is locked only after its first use",
        "supervisor/memory.py",
        "lock_pages(start, end - start)",
        "pass",
        "the first kill must read its code from a stalled disk",
        LOCKED,
    ),
    Mutant(
        "the scheduler inherits HAD's OOM score",
        "supervisor/child_process.py",
        "    restore_oom_score()\n",
        "",
        "a scheduler that takes all memory gets the machine's other services killed",
        test("had/test_memory.py::test_only_had_gets_a_lower_oom_score"),
    ),
    Mutant(
        "the daemon's event loop looks at a file",
        "had/member.py",
        "        self._foreign.look()\n",
        "        self._foreign.look()\n        self.config.state_dir.stat()\n",
        "a stalled disk stops the heartbeat",
        test(
            "e2e/test_disks.py::test_hads_event_loop_makes_no_file_access_or_name_lookup_that_could_block"
        ),
    ),
)

PIDS_AND_MOUNTS = (
    Mutant(
        "the scheduler has another pid on the host",
        "supervisor/pids.py",
        "return fork_with_pid(pid)",
        "return os.fork()",
        "a reload through the pid file reaches nobody",
        test(
            "supervisor/test_pid_file.py::test_a_signal_to_the_written_pid_reaches_the_scheduler[exec]"
        ),
    ),
    Mutant(
        "the inner pids begin at 2",
        "supervisor/init.py",
        "                self._pids.move_counter()\n",
        "",
        "a program below a script finds its own pid in the old pid file, and never starts again",
        test("supervisor/test_pid_file.py::test_an_old_pid_file_blocks_no_restart[child]"),
    ),
    Mutant(
        "the start does not look for new mounts",
        "supervisor/init.py",
        "        if not self._follow_mounts(mounts):\n",
        "        if mounts.is_outdated():\n",
        "the scheduler starts on the empty mount point",
        test(
            "supervisor/test_mounts.py::test_a_private_mount_is_seen_even_if_the_start_overtakes_its_event"
        ),
    ),
)

PIDFDS = (
    Mutant(
        "any error chooses /proc",
        "supervisor/pidfds.py",
        "if error.errno != errno.ENOSYS:",
        "if not error.errno:",
        "a new kernel uses a /proc that the start has not checked",
        test("supervisor/test_pidfds.py::test_only_enosys_chooses_the_fallback"),
    ),
    Mutant(
        "a received directory is polled",
        "supervisor/pidfds.py",
        "if is_directory else",
        "if not fd else",
        "the daemon takes a living scheduler for dead, and does not kill it",
        test("supervisor/test_pidfds.py::test_a_received_directory_is_not_polled"),
    ),
    Mutant(
        "/proc is read before the kill",
        "supervisor/pidfds.py",
        "return self.may_read and self._is_zombie()",
        "return self._is_zombie()",
        "a blocked read lets the scheduler outlive its lease",
        test("supervisor/test_pidfds.py::test_a_kill_does_not_wait_for_a_read_of_proc"),
    ),
    Mutant(
        "a sent SIGKILL proves the death",
        "supervisor/pidfds.py",
        "return self.may_read and self._is_zombie()",
        "return self.may_read",
        "the leader resigns while its namespace still has processes",
        test("supervisor/test_pidfds.py::test_an_init_has_not_ended_when_its_pipe_closes"),
    ),
    Mutant(
        "a refused signal proves the death",
        "supervisor/pidfds.py",
        "return error.errno == errno.ESRCH",
        "return bool(error)",
        "a process that we may not kill is reported as dead",
        test("supervisor/test_pidfds.py::test_an_error_proves_no_death"),
    ),
    Mutant(
        "an unreadable status proves the death",
        "supervisor/pidfds.py",
        "return False\n        # The state is",
        "return True\n        # The state is",
        "a daemon without free descriptors reports a living scheduler as dead",
        test("supervisor/test_pidfds.py::test_an_error_proves_no_death"),
    ),
    Mutant(
        "the first thread stands for all",
        "supervisor/pidfds.py",
        ' and b"\\nThreads:\\t1\\n" in status',
        "",
        "a process whose other threads still run is reported as dead",
        test("supervisor/test_pidfds.py::test_a_process_lives_on_after_its_first_thread"),
    ),
    Mutant(
        "a thread passes for a process",
        "supervisor/pidfds.py",
        "if not directory.is_thread():",
        "if directory:",
        "a stranger is killed because its thread has the recorded pid",
        test("supervisor/test_pidfds.py::test_neither_a_thread_nor_a_reaped_process_is_found"),
    ),
    Mutant(
        "any /proc will do",
        "supervisor/pidfds.py",
        'if os.readlink("/proc/self") == str(os.getpid()):',
        "if pid:",
        "the end of a stranger is taken for the end of the init",
        test("supervisor/test_pidfds.py::test_a_proc_that_misleads_is_refused"),
    ),
    Mutant(
        "SIGCHLD stays blocked",
        "supervisor/linux.py",
        "signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGCHLD,))",
        "pass",
        "a crashed daemon is never started again",
        test(
            "supervisor/test_pidfds.py::test_a_killed_daemon_is_replaced_even_if_sigchld_was_blocked"
        ),
    ),
)

# The catchers of these mutants need clone3 or pidfd_getfd.
ONLY_ON_NEW_KERNELS = (
    "the scheduler has another pid on the host",
    "the start does not look for new mounts",
)

SUPERVISOR = (
    *(*CONTROLLEE_MANAGER, *SUPERVISOR_ITSELF, *INIT, *DAEMON),
    *(*FENCE, *CHILDREN, *MEMORY, *PIDS_AND_MOUNTS, *PIDFDS),
)
