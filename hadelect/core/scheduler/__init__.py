"""These modules decide when the leader starts, restarts and stops its scheduler."""
