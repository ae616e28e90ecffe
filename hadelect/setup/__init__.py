"""What `hadelect init` and `hadelect certs` find out and write. No daemon imports this."""


class SetupError(Exception):
    """Nothing was changed. The text has the cause and the remedy."""
