"""The daemon's side of the connection to its supervisor."""
