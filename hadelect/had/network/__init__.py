"""HAD's connections to the other members, and its gRPC server."""
