"""gRPC reflection, by which tools such as grpcurl learn a server's methods and messages.

gRPC's own library answers. Anybody who can connect may ask, so the streams are limited in number
and in time. The members' streams do not count towards that limit.
"""

import contextlib
from collections.abc import AsyncIterator, Iterable
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import DecodeError
from grpc_reflection.v1alpha import reflection
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest

from hadelect.net import transport

# The library knows only v1alpha, whose messages equal those of v1. Clients try v1 first, and such a
# call must not be counted as junk.
SERVICE_NAMES = ("grpc.reflection.v1.ServerReflection", reflection.SERVICE_NAME)
# A client asks its questions at once, but may leave the stream open for as long as it runs.
STREAM_SECONDS = 10.0
MAX_REQUEST = 1024  # In bytes. Each answer repeats its request.


def add_reflection(
    server: grpc.aio.Server, services: Iterable[str], refused: transport.Refused
) -> None:
    """Let `server` describe `services`, and call `refused` for each invalid request."""
    servicer = reflection.aio.ReflectionServicer([*services, reflection.SERVICE_NAME])
    limit = transport.HandshakeLimit()

    async def answer(messages: AsyncIterator[bytes], context: Any) -> None:
        requests = (_request(data) async for data in messages)
        with contextlib.suppress(transport.StreamEnded):
            try:
                async with limit.within(STREAM_SECONDS, transport.caller(context)):
                    async for reply in servicer.ServerReflectionInfo(requests, context):
                        await transport.write(context, reply.SerializeToString())
            except TimeoutError:
                why = "this reflection stream was closed to make room for others; open a new one"
                await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, why)
            except DecodeError:
                refused()
                why = "this is not a valid reflection request"
                await context.abort(grpc.StatusCode.INVALID_ARGUMENT, why)

    handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(answer)
    for name in SERVICE_NAMES:
        server.add_registered_method_handlers(name, {"ServerReflectionInfo": handler})


def _request(data: bytes) -> Any:
    if len(data) > MAX_REQUEST:
        raise DecodeError
    return ServerReflectionRequest.FromString(data)
