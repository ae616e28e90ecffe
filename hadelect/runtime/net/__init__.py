"""The connections between members: their ports, gRPC streams, TLS and the format of messages."""
