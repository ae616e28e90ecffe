"""These modules decide who leads: votes, heartbeats, leases and resignations."""
