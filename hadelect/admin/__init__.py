"""Does what the administrator's commands ask for. No daemon imports this package."""
