"""This package connects the members: their ports, gRPC streams, TLS and the format of messages."""
