"""Finds out, without starting HAD, whether the supervisor would get a fence for the scheduler."""

import subprocess
from functools import cache

from hadelect.config.model import Config
from hadelect.core.texts.pool_name import HADELECT
from hadelect.supervisor.fence import ACCEPT_WEAK, KINDS, SAFE_KIND
from hadelect.supervisor.interpreter import RUN_MODULE
from hadelect.supervisor.previous_run import living_init
from hadelect.system.commands import run_command

TRIAL_SECONDS = 10.0


def why_no_fence(config: Config) -> str:
    """Return the error of a start that would find no fence, or "" if no such error is known.

    The service may have other rights than this process. So the fence of a running HAD counts more
    than a trial.
    """
    if config.witness or config.controllee.external:
        return ""
    _, in_use = living_init(str(config.state_dir))
    if in_use in KINDS and in_use != SAFE_KIND and not config.allow_unfenced:
        return (
            f"HAD_FENCE_TREE: the running HAD has only the fence {in_use}, which may miss processes"
            f" of the scheduler; follow `{HADELECT} help unfenced` and restart HAD, or"
            f" {ACCEPT_WEAK}"
        )
    if in_use in KINDS and config.fence_tree in ("auto", in_use):
        return ""
    return try_fences(config.fence_tree, allow_unfenced=config.allow_unfenced) or ""


def why_only_cgroup(config: Config) -> str:
    """Return why the scheduler has or would get the fence `cgroup`, or "" if that is not known."""
    if config.witness or config.controllee.external or config.fence_tree not in ("auto", "cgroup"):
        return ""
    if config.fence_tree == "cgroup":
        return "HAD_FENCE_TREE = cgroup"
    if in_use := living_init(str(config.state_dir))[1]:
        return "the log of the running HAD says why" if in_use == "cgroup" else ""
    done = _trial("auto", config.allow_unfenced)
    return done.stderr if done else ""


def try_fences(fence_tree: str, *, allow_unfenced: bool = False) -> str | None:
    """Return why this process gets no allowed fence, "" if it gets one, or None if unknown."""
    done = _trial(fence_tree, allow_unfenced)
    return done.stdout if done else None


@cache
def _trial(fence_tree: str, allow_unfenced: bool) -> subprocess.CompletedProcess[str] | None:
    """The trial is a program of its own, because a fork of a process with gRPC may only exec."""
    argv = [*RUN_MODULE, "hadelect.supervisor.trial", fence_tree, str(allow_unfenced)]
    try:
        done = run_command(argv, TRIAL_SECONDS)
    except OSError, subprocess.TimeoutExpired:
        return None
    return done if done.returncode == 0 else None
