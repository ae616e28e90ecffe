"""What slurm.conf and the options of slurmctld say about the slurmctld that hadelect runs."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from hadelect.schedulers.interface import Program, StatePlace, is_path
from hadelect.schedulers.slurm.conf import (
    DEFAULT_STATE,
    PACKAGED_CONFS,
    conf_of,
    neighbours_in,
    slurm_settings,
    slurmctld_options,
)


class Slurmctld(Program):
    @staticmethod
    def is_called(name: str) -> bool:
        return name == "slurmctld"

    @staticmethod
    def foreground_option(name: str) -> str:
        """Slurmctld is better off in the background: see `advice`."""
        return "-D" if name == "slurmdbd" else ""

    def state_place(self) -> StatePlace | None:
        conf = conf_of(self.argv, self.environ)
        if conf is None or not conf.is_absolute():
            return None
        settings = _settings_in(conf)
        path = settings.get("statesavelocation", DEFAULT_STATE)
        if not is_path(path) or "clustername" not in settings:  # Then slurmctld does not start.
            return None
        return StatePlace(Path(path), f"StateSaveLocation of {conf}", neighbours_in(settings))

    def discarding_option(self) -> str:
        recovery = [letter for letter, _ in slurmctld_options(self.argv) if letter in "crR"]
        return "-c" if recovery[-1:] == ["c"] else ""  # The last one counts.

    def advice(self) -> Iterator[str]:
        if "-D" in self.argv:
            yield (
                f"remove -D from {self.spec.name}_ARGS: with it, slurmctld 23.11 and later ends"
                " when `scontrol reconfigure` finds a mistake; without it, the old one goes on"
            )

    def own_users(self) -> list[str]:
        named = (_settings_in(conf).get("slurmuser") for conf in self.configurations())
        return list(filter(None, named)) or ["slurm"]

    def named_configuration(self, argv: Sequence[str], environ: Mapping[str, str]) -> str:
        return dict(slurmctld_options(argv)).get("f") or environ.get("SLURM_CONF", "")

    def usual_configurations(self) -> list[Path]:
        return [*PACKAGED_CONFS, Path(self.argv[0]).parent.parent / "etc/slurm.conf"]

    def states_in(self, configuration: Path) -> list[Path]:
        text = _settings_in(configuration).get("statesavelocation", "")
        return [Path(text)] if text.startswith("/") else []


def _settings_in(conf: Path) -> dict[str, str]:
    """Return nothing for a file that cannot be read. Of two equal names, the last one counts."""
    with contextlib.suppress(OSError, ValueError):
        return dict(slurm_settings(conf))
    return {}
