"""What both daemons and the commands need of the network: ports, TLS, gRPC and the messages."""

import os

# These variables are set here, because this file runs before any module of this package imports
# gRPC. Fork support is off, because gRPC's fork handlers crash forked children.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# gRPC must not print invalid input from outside. hadelect counts such input in a metric.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
