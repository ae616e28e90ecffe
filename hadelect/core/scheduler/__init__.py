"""Decides when the leader starts, restarts and stops its scheduler."""
