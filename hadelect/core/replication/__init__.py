"""The policy of the replication daemon: pure decisions about the controllee's state."""
