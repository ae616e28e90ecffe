"""Connections between members: ports, streams, TLS, and what is on the wire."""
