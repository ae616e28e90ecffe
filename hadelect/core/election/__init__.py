"""Decides who leads: votes, heartbeats, leases and resignations."""
