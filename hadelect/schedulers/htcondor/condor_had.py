"""Recognises HTCondor's own HAD at a member's port."""

import asyncio
import struct

RUNS = (
    "condor_had runs there and may start a second scheduler;"
    " take HAD out of its DAEMON_LIST and run condor_reconfig there"
    " (`condor_config_val -verbose DAEMON_LIST` names the file)"
)
# HTCondor's DC_QUERY_INSTANCE, which each of its daemons answers to everybody. A packet begins with
# one byte (1 = the last packet of a message) and the length of the rest.
QUESTION = struct.pack(">BIq", 1, 8, 60045)
ANSWER = struct.pack(">BI", 1, 16)  # The answer goes on with 16 hexadecimal digits.


async def is_condor_daemon_at(ip: str, port: int, seconds: float) -> bool:
    """Return whether a daemon of HTCondor answers at this address and port within `seconds`."""
    writer = None
    try:
        async with asyncio.timeout(seconds):
            reader, writer = await asyncio.open_connection(ip, port)
            writer.write(QUESTION)
            return await reader.readexactly(len(ANSWER)) == ANSWER
    except OSError, EOFError:  # TimeoutError is an OSError.
        return False
    finally:
        if writer is not None:
            writer.transport.abort()
