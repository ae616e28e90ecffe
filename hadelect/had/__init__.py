"""HAD's daemon: it feeds events to the core, and carries out the core's decisions."""

from hadelect import net  # noqa: F401 - It sets gRPC's variables, before gRPC is imported.
