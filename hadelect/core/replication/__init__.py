"""This package is the replication daemon's policy: it makes pure decisions about the state."""
