"""The policy of the replication daemon: pure decisions about the scheduler's state."""
