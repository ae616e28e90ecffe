"""The part of the public interface that the code declares, so that no pool has to run.

As a program, this prints the listing of the hadelect that comes first on Python's path.
"""

import contextlib
import dataclasses
import importlib
import json
import pkgutil
import re
import typing
from collections.abc import Iterable

import click
from google.protobuf import descriptor_pb2 as proto
from prometheus_client import Counter, Histogram, Metric

from hadelect import pb
from hadelect.admin.client.failure import Exit
from hadelect.admin.setup import this_machine
from hadelect.cli.main import cli
from hadelect.cli.output import PluginStatus
from hadelect.config import schema
from hadelect.core.fault_names import FaultName
from hadelect.had.telemetry import metrics as had_metrics
from hadelect.metrics import Gauges
from hadelect.replication import metrics as replication_metrics
from tests.interface.explain_facts import facts_by_topic
from tests.interface.listing import REQUIRES, Listing

ANY = "*"  # The value that we give to a label, in order to learn its name.
MOST_LABELS = 8


def declared() -> Listing:
    listing = Listing()
    add_command(listing, "hadelect", click.Context(cli, **cli.context_settings))
    add_exit_codes(listing)
    add_fault_names(listing)
    add_topics(listing)
    add_variables(listing)
    add_metrics(listing, "had", had_metrics.Metrics())
    add_metrics(listing, "replication", replication_metrics.Metrics())
    add_protos(listing)
    # These two commands need systemd, which the pool of observed.py lacks.
    add_json_keys(listing, "json activate, deactivate ", this_machine.ActivationResult)
    return listing


# --- The command line ---


def add_command(listing: Listing, path: str, context: click.Context) -> None:
    listing.add(f"command {path}")
    command, arguments = context.command, 0
    for parameter in command.get_params(context):
        about = parameter.to_info_dict()
        if isinstance(parameter, click.Argument):
            arguments += 1
            kind, names = "argument", [f"#{arguments}"]  # Users never type an argument's name.
        elif parameter is command.get_help_option(context):
            # click caches the help option, so an earlier test may have given it other names.
            kind, names = "option", command.get_help_option_names(context)
        else:
            kind, names = "option", about["opts"] + about["secondary_opts"]
        for name in names:
            add_parameter(listing, f"{kind} {path} {name}", about)
        if about["required"]:
            listing.add(f"command {path}", REQUIRES + max(names, key=len))
    for name in command.list_commands(context) if isinstance(command, click.Group) else ():
        below = click.Context(command.get_command(context, name), context)
        add_command(listing, f"{path} {name}", below)


def add_parameter(listing: Listing, thing: str, about: dict) -> None:
    listing.add(thing, "can be repeated" * (about["multiple"] or about["nargs"] < 0))
    if about.get("is_flag"):
        listing.add(thing, "takes no value")
        return
    kind, default = about["type"], about["default"]
    listing.add(thing, f"takes {abs(about['nargs'])} {kind['name'].lower().removesuffix(' range')}")
    listing.add(thing, *(f"choice {choice}" for choice in kind.get("choices", ())))
    listing.add(thing, "" if default in (None, "", ()) else f"default {default}")
    listing.add_range(thing, kind.get("min"), kind.get("max"))


def add_exit_codes(listing: Listing) -> None:
    for code in (*Exit, *PluginStatus):
        listing.add(f"exit code {code.value}")


def add_fault_names(listing: Listing) -> None:
    for name in FaultName:
        listing.add(f"fault {name}")


def add_topics(listing: Listing) -> None:
    for topic, keys in facts_by_topic().items():
        listing.add(f"topic {topic.value}", *(f"fact {key}" for key in keys))


def add_json_keys(listing: Listing, path: str, record: type) -> None:
    for name, kind in typing.get_type_hints(record).items():
        listing.add(f"{path}.{name}")
        for element in filter(dataclasses.is_dataclass, typing.get_args(kind)):
            add_json_keys(listing, f"{path}.{name}[]", element)


# --- The configuration ---


def add_variables(listing: Listing) -> None:
    for row in schema.VARIABLES:
        thing = f"variable {row.name}"
        listing.add(thing, f"takes {row.kind.name.lower()}", f"default {json.dumps(row.default)}")
        listing.add(thing, *(f"choice {word}" for word in row.words))
        listing.add(thing, "can be reloaded" * (row.change is schema.Change.LIVE))
        listing.add(thing, "may be empty" * row.may_be_empty)
        listing.add_range(thing, row.low, row.high)
    for name in schema.WITHOUT_EFFECT:
        listing.add(f"variable {name}")


# --- Metrics ---


def families(metrics) -> Iterable[Metric]:
    """Return the metrics of a daemon, each with a sample that shows its labels."""
    for metric in (one for one in vars(metrics).values() if isinstance(one, Counter | Histogram)):
        for count in range(1, MOST_LABELS):
            with contextlib.suppress(ValueError):  # A wrong number of labels raises this error.
                metric.labels(*[ANY] * count)
    named = (re.findall(r"\w+", series) for series in metrics.gauges)
    readings = [(name, 0, *[ANY] * len(labels)) for name, *labels in named]
    return [*metrics.registry.collect(), *Gauges(metrics.gauges, readings).collect()]


def add_metrics(listing: Listing, daemon: str, metrics) -> None:
    for family in families(metrics):
        assert family.samples, f"the labels of {family.name} cannot be found"
        for sample in family.samples:
            thing = f"metric {daemon} {sample.name}"
            listing.add(thing, family.type, *(f"label {label}" for label in sample.labels))
            for label, value in sample.labels.items():
                listing.add(thing, f"{label}={value}" * (value != ANY and label != "version"))


# --- Protos ---


def add_protos(listing: Listing) -> None:
    for module in pkgutil.iter_modules(pb.__path__):
        if module.name.endswith("_pb2"):
            file = proto.FileDescriptorProto()
            importlib.import_module(f"{pb.__name__}.{module.name}").DESCRIPTOR.CopyToProto(file)
            add_types(listing, file.package, file.message_type, file.enum_type)
            for service in file.service:
                add_service(listing, f"{file.package}.{service.name}", service)


def add_service(listing: Listing, name: str, service: proto.ServiceDescriptorProto) -> None:
    listing.add(f"proto {name}", "service")
    for method in service.method:
        takes = f"takes {'stream ' * method.client_streaming}{method.input_type[1:]}"
        returns = f"returns {'stream ' * method.server_streaming}{method.output_type[1:]}"
        listing.add(f"proto {name}.{method.name}", takes, returns)


def add_types(listing: Listing, scope: str, messages, enums) -> None:
    for enum in enums:
        listing.add(f"proto {scope}.{enum.name}", "enum")
        for value in enum.value:
            listing.add(f"proto {scope}.{enum.name}.{value.name}", f"value {value.number}")
    for message in messages:
        name = f"{scope}.{message.name}"
        listing.add(f"proto {name}", "message")
        for field in message.field:
            listing.add(f"proto {name}.{field.name}", _field(message, field))
        add_types(listing, name, message.nested_type, message.enum_type)


def _field(message: proto.DescriptorProto, field: proto.FieldDescriptorProto) -> str:
    kind = field.type_name[1:] or field.Type.Name(field.type).removeprefix("TYPE_").lower()
    if field.proto3_optional:
        kind = f"optional {kind}"
    elif field.HasField("oneof_index"):
        kind = f"{kind} in oneof {message.oneof_decl[field.oneof_index].name}"
    return f"field {field.number}: {'repeated ' * (field.label == field.LABEL_REPEATED)}{kind}"


if __name__ == "__main__":
    print(declared().text(), end="")
