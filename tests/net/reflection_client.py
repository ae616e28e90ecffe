"""A client that knows a server only by reflection."""

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)


def methods_at(target):
    """Return the full names of the methods of all services that the server lists."""
    with grpc.insecure_channel(target) as channel:
        database = ProtoReflectionDescriptorDatabase(channel)
        services = map(DescriptorPool(database).FindServiceByName, database.get_services())
        return {method.full_name for service in services for method in service.methods}
