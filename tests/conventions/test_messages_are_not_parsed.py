"""The code never parses its own messages, so a better wording cannot change what it does."""

import ast
import importlib
import re

import pytest

from hadelect.schedulers.htcondor.refusals import REFUSAL
from hadelect.schedulers.slurm.false_drains import FALSE_DRAIN
from hadelect.system.old_output import QUOTED
from tests.support.processes import ROOT

# What other programs write, by the file that reads it.
FOREIGN = {
    "build.py": {"tag: v"},  # git
    "schedulers/htcondor/machines.py": {
        "Not defined",
        r"^Not defined: (\w+)$",
    },  # condor_config_val
    "schedulers/htcondor/tools.py": {r"^Not defined: (\w+)$"},
    "schedulers/htcondor/schedd.py": {"Failed to connect"},  # condor_q
    "schedulers/htcondor/refusals.py": {REFUSAL.pattern},  # The collector's log.
    "schedulers/slurm/service.py": {  # squeue
        "connect failure|timed out|Connection (refused|reset)|Zero Bytes",
        "slurm_load_jobs error: Invalid job id specified",
    },
    "schedulers/slurm/false_drains.py": {FALSE_DRAIN.pattern},  # scontrol
    "schedulers/slurm/accounting.py": {r"^DBD Agent queue size: *(\d+)"},  # sdiag
    "schedulers/torque/nodes.py": {"Connection reset"},  # momctl
    "schedulers/torque/service.py": {  # qstat
        "Unknown error",
        "|[Tt]imed? out|Connection reset|End of File",
    },
    "admin/client/calls.py": {"certificate has expired"},  # gRPC
    "admin/client/targets.py": {"too long"},  # Python
    "had/control/commands.py": {"failed to connect"},  # gRPC
    "system/old_output.py": {QUOTED.pattern},  # Release 0.8.0
    "net/transport.py": {  # gRPC
        *("failed to connect", "handshake failed", "socket closed", "Internal error from Core"),
        "stream removed (socket closed)",
        "certificate has expired",
    },
}
READS = {
    *("startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition"),
    *("split", "index", "find", "count", "compile", "match", "fullmatch", "search", "findall"),
}
WORDS = re.compile(r"[A-Za-z]{2}[:,]? [a-z]")


def compared(node):
    match node:
        case ast.Compare(left, _, others):
            return [left, *others]
        case ast.Call(ast.Attribute(attr=method), arguments) if method in READS:
            return arguments[:1]
        case ast.MatchValue(value):
            return [value]
    return []


def texts(node, names):
    """Return the strings in an expression, including the values of the constants that it names."""
    match node:
        case ast.Tuple(parts) | ast.Set(parts) | ast.List(parts) | ast.JoinedStr(parts):
            return [text for part in parts for text in texts(part, names)]
        case ast.Constant(value):
            found = value
        case ast.Name(name):
            found = names.get(name)
        case ast.Attribute(ast.Name(owner), name):
            found = getattr(names.get(owner), name, None)
        case _:
            found = None
    return [found] if isinstance(found, str) else []


def sentences_read(source, names):
    operands = [operand for node in ast.walk(ast.parse(source)) for operand in compared(node)]
    return {text for operand in operands for text in texts(operand, names) if WORDS.search(text)}


@pytest.mark.ci
def test_the_source_parses_only_the_messages_of_other_programs():
    found = {}
    for path in (ROOT / "hadelect").rglob("*.py"):
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
        names = {} if path.stem == "__main__" else vars(importlib.import_module(module))
        if read := sentences_read(path.read_text(), names):
            found[str(path.relative_to(ROOT / "hadelect"))] = read
    assert found == FOREIGN


def test_the_check_finds_a_message_behind_a_constant():
    assert sentences_read("if why == BUSY: pass", {"BUSY": "it is busy"}) == {"it is busy"}


# The web page's script may use only these ways to look into a text or a list.
PAGE_READS = {
    r"text.split(/(?<![^\s(])`([^\s`][^`]*)`/",  # Backticks mark a command.
    *(r"entry.replace(/:\d+$/", r"member.replace(/:\d+$/"),  # The port of a name.
    *(r"/.test(host", '.split("."'),  # The first label of a name that is no address.
    "found.replaceAll(member",  # Names are shortened.
    ".replace(/, ([^,]*)$/",  # A list of names gets its "and".
    'state.replace("_"',
    *("hears.includes(one.member", "hears.includes(other.member", "there.indexOf(one"),  # Lists.
}
SCRIPT_READS = re.compile(
    r"[\w/]*\.(?:startsWith|endsWith|includes|indexOf|lastIndexOf|search|match|matchAll|test|exec"
    r"""|split|replace|replaceAll)\((?:/.*?/|"[^"]*"|[\w.]*)"""
    r"""|(?:[=!]==?|case) "[^"]* [^"]*"|[=!]==? [A-Z_]{2,}"""  # A sentence, or a constant.
)


def test_the_web_page_parses_no_messages():
    page = (ROOT / "hadelect/net/web/web_page.html").read_text()
    assert set(SCRIPT_READS.findall(page)) == PAGE_READS


def test_the_check_finds_a_parsed_message_in_javascript():
    for code in ('text === "it is busy"', "text === BUSY", "/^busy /.test(text)", "a.includes(b)"):
        assert SCRIPT_READS.search(code), code
