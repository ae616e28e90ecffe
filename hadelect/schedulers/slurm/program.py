"""Answers questions about slurmctld from its options and from slurm.conf."""

import contextlib
import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from hadelect.config.model import Config
from hadelect.schedulers.interface import Program, StatePlace, is_path
from hadelect.schedulers.slurm.conf import (
    DEFAULT_STATE,
    ConfError,
    SlurmConf,
    conf_of,
    neighbours_in,
    slurm_settings,
    slurmctld_options,
)
from hadelect.schedulers.slurm.conflicts import advice_on, required_edits
from hadelect.schedulers.slurm.controllers import wrong_address
from hadelect.schedulers.slurm.installation import usual_confs


class Slurmctld(Program):
    @staticmethod
    def is_called(name: str) -> bool:
        return name == "slurmctld"

    @staticmethod
    def foreground_option(name: str) -> str:
        """Name no option for slurmctld: without -D it survives a failed `scontrol reconfigure`."""
        return "-D" if name == "slurmdbd" else ""

    def state_place(self) -> StatePlace | None:
        conf = conf_of(self.argv, self.environ)
        if conf is None or not conf.is_absolute():
            return None
        settings = _settings_in(conf)
        path = settings.get("statesavelocation", DEFAULT_STATE)
        # slurmctld would not start with such a file.
        if not is_path(path) or "clustername" not in settings:
            return None
        return StatePlace(Path(path), f"StateSaveLocation of {conf}", neighbours_in(settings))

    def discarding_option(self) -> str:
        recovery = [letter for letter, _ in slurmctld_options(self.argv) if letter in "crR"]
        return "-c" if recovery[-1:] == ["c"] else ""  # slurmctld obeys the last of these options.

    def advice(self) -> Iterator[str]:
        if "-D" in self.argv:
            yield (
                f"remove -D from {self.spec.name}_ARGS: with it, slurmctld 23.11 and later exits"
                " when `scontrol reconfigure` finds a mistake; without it,"
                " slurmctld goes on with its old configuration"
            )
        with contextlib.suppress(ConfError):  # `conflicts` reports it.
            if (conf := self._certain_conf()) and not conf.mistake:
                yield from advice_on(conf)

    def conflicts(self, config: Config) -> list[str]:
        """Report a mistake in slurm.conf, or each line that does not fit the service address.

        The list is empty if it is not certain which slurm.conf slurmctld reads. It is not checked
        here whether SlurmctldHost names this machine.
        """
        try:
            conf = self._certain_conf()
        except ConfError as error:
            return [str(error)]
        if conf is None:
            return []
        if conf.mistake or config.service_address is None:
            return [conf.mistake] if conf.mistake else []
        ip = config.service_address.interface.ip
        steps = [*wrong_address(conf, config.members, ip), *required_edits(conf, ip)]
        return [" ".join((step.text, *step.commands)) for step in steps]

    def _certain_conf(self) -> SlurmConf | None:
        """Return the slurm.conf that this slurmctld reads. Raises ConfError.

        Return None if the file's path could only be guessed or is relative, or if this user may not
        read the file.
        """
        path = conf_of(self.argv, self.environ)
        return SlurmConf(path) if path and path.is_absolute() and os.access(path, os.R_OK) else None

    def own_users(self) -> list[str]:
        named = (_settings_in(conf).get("slurmuser") for conf in self.configurations())
        return list(filter(None, named)) or ["slurm"]

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        return dict(slurmctld_options(argv)).get("f") or environ.get("SLURM_CONF", "")

    def usual_configurations(self) -> list[Path]:
        return usual_confs(self.argv[0])

    def states_in(self, configuration: Path) -> list[Path]:
        settings = _settings_in(configuration)
        text = settings.get("statesavelocation", DEFAULT_STATE if "clustername" in settings else "")
        return [Path(text)] if text.startswith("/") else []


def _settings_in(conf: Path) -> dict[str, str]:
    """Return the last value of each setting in this slurm.conf, or {} if it cannot be read."""
    with contextlib.suppress(OSError, ValueError):
        return dict(slurm_settings(conf))
    return {}
