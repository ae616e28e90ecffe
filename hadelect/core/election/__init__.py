"""Elects the leader by HTCondor's modified Bully algorithm, with leases added.

The Bully rule: if there is no leader, the living member of the highest priority wins. Priority is
the order of HAD_LIST (`Rules.priority`), but a member that is not ready comes last
(`ranking.turn_of` in core/queries). Each message below is a class in core/messages.py, and travels
by gRPC. `member.dispatch_message` in core/member.py passes it to its function.

1. "I am alive" is the heartbeat `Alive` (`leader.say_alive`). A member that answers it promises to
   support no other leader for one lease (`voter.on_alive`).
2. A member that gets no heartbeat for a lease becomes a candidate (`candidate.on_leader_timeout`).
   After proof that the old scheduler is dead, it does not wait (`resign.on_proven_end`). Members
   take turns by priority (`candidate.schedule`), and ask with `PreVote` who would vote for them.
3. A member of higher priority objects, and becomes the candidate instead (`voter.on_prevote`).
   This is the bullying. A member objects only once, and not if it is the leader that fell silent.
   If enough members agree (`candidate.has_quorum`), the candidate asks for each one's `Vote`.
4. "I am leader" is `Leader`, which the winner sends to all members (`leader.become_leader`). The
   winner also tells its replication daemon, and starts the scheduler.
5. Unlike in the classic algorithm, a returning member does not replace a working leader. Only the
   primary of HAD_USE_PRIMARY does. It sends `AskHandover` (`primary.ask_if_due`), and the leader
   stops its scheduler before it sends `Resign` (`resign.on_ask_handover`).

In mode none, each side of a split network elects a leader, which is a split brain. When the two
leaders hear each other again (`leader.on_rival_leader`), the one of lower priority
(`ranking.outranks`) kills its scheduler (`leader.yield_to`). Mode majority prevents a split brain,
because a scheduler runs only while the promises of a majority last (`lease.majority_until`). In
mode lock, a file on a shared disk has the only vote (`lock.Lock`).

tests/traces/case19_partition_none.trace shows an election, a silent leader, a split brain and its
end. docs/developer/election.md explains why mode majority is safe.
"""
