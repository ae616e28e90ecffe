"""Connects the replication policy with the store, the network, HAD and the operator's commands."""
