"""Where a command finds its configuration. `hadelect had` imports this, so it loads no parser."""

import os
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class ConfigSource:
    """The values of --config, --set and --member, as the user typed them."""

    config: str | None = None
    settings: tuple[str, ...] = ()
    member: str | None = None

    @property
    def path(self) -> Path | None:
        return Path(self.config) if self.config else None

    @property
    def named_file(self) -> Path | None:
        """The file that --config or $HADELECT_CONFIG names."""
        name = self.config or os.environ.get("HADELECT_CONFIG")
        return Path(name) if name else None

    @property
    def arguments(self) -> tuple[str, ...]:
        """The same options as command-line arguments for a daemon."""
        settings = tuple(word for setting in self.settings for word in ("--set", setting))
        config = ("--config", self.config) if self.config else ()
        return config + settings + (("--member", self.member) if self.member else ())
