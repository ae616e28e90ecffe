"""Answers questions about pbs_server from its options and from the file server_name."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from hadelect.config import parser, values
from hadelect.schedulers.interface import Program

HOME = Path("/var/spool/torque")
STATE, SERVER_NAME = "server_priv", "server_name"  # Both are in TORQUE's home directory.
FOREGROUND = {"pbs_server": "-D", "pbs_server.bin": "-D", "pbs_sched": "-D", "maui": "-d"}


class PbsServer(Program):
    @staticmethod
    def is_called(name: str) -> bool:
        return name == "pbs_server"

    @staticmethod
    def foreground_option(name: str) -> str:
        return FOREGROUND.get(name, "")

    @staticmethod
    def advice_on_manager(start: str) -> str:
        harm = (
            "TORQUE's own unit stops pbs_server by SIGTERM, and pbs_server then refuses jobs until"
            " all running jobs have ended"
        )
        return harm if "pbs_server" in start else ""

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        return option_in(argv, "d")

    def usual_configurations(self) -> list[Path]:
        return [HOME]

    def states_in(self, configuration: Path) -> list[Path]:
        return [configuration / STATE]


def option_in(argv: Sequence[str], letter: str) -> str:
    """Return the last value of the option `-letter` in `argv`, or "" if the option is not given."""
    pairs = pairwise([*argv, ""])
    given = [word[2:] or value for word, value in pairs if word.startswith(f"-{letter}")]
    return given[-1] if given else ""


def servers_in(home: Path) -> list[str]:
    """Return the HOST or HOST:PORT entries of the file server_name in TORQUE's home directory.

    Clients look for pbs_server at these entries. Raises OSError, ValueError.
    """
    return list(values.entries(parser.read_file(home / SERVER_NAME)))
