"""Many new TLS connections at once, as a restarted pool or a site's monitoring makes them.

    python -m tests.e2e.tls_connections ADDRESS:PORT CONNECTIONS CERT KEY CA

It prints the failures, one line for each kind.
"""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

AT_ONCE = 8
OPTIONS = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]


def failure(target, credentials):
    """Return why the server has not answered, or "" if it has answered."""
    with grpc.secure_channel(target, credentials, OPTIONS) as channel:
        try:
            channel.unary_unary("/hadelect/Try")(b"", timeout=20)
        except grpc.RpcError as error:
            return "" if error.code() is grpc.StatusCode.UNIMPLEMENTED else error.details()
    return "a method that does not exist has answered"


def main(target, connections, *files):
    cert, key, ca = (Path(file).read_bytes() for file in files)
    credentials = grpc.ssl_channel_credentials(ca, key, cert)
    with ThreadPoolExecutor(AT_ONCE) as threads:
        calls = [threads.submit(failure, target, credentials) for _ in range(int(connections))]
    for why, count in Counter(call.result() for call in calls).items():
        if why:
            print(count, why)


if __name__ == "__main__":
    main(*sys.argv[1:])
