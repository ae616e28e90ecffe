"""The baseline for an idle leader: a grpc.aio process that only exchanges heartbeats."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

LEADER = """
import asyncio, grpc

async def beat(requests, context):
    async def hear():
        async for _ in requests:
            pass
    hearing = asyncio.create_task(hear())
    while not hearing.done():
        await context.write(bytes(150))
        await asyncio.sleep(0.5 - asyncio.get_running_loop().time() % 0.5)

async def main():
    server, method = grpc.aio.server(), {"Beat": grpc.stream_stream_rpc_method_handler(beat)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Bare", method)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    print(port, flush=True)
    await server.wait_for_termination()

asyncio.run(main())
"""
STANDBY = """
import asyncio, sys, grpc

async def main():
    async with grpc.aio.insecure_channel(f"127.0.0.1:{sys.argv[1]}") as channel:
        call = channel.stream_stream("/Bare/Beat")()
        await call.write(b"")
        print(len(await call.read()), flush=True)
        while True:
            await call.write(await call.read())

asyncio.run(main())
"""


@contextmanager
def running() -> Iterator[int]:
    """Yield the pid of the leader. Two standbys answer it twice a second."""
    with ExitStack() as stack:

        def start(program: str, *words: str) -> tuple[int, int]:
            command = [sys.executable, "-c", program, *words]
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            stack.callback(process.kill)
            assert process.stdout is not None
            return process.pid, int(process.stdout.readline())

        pid, port = start(LEADER)
        for _ in range(2):
            start(STANDBY, str(port))
        yield pid
