"""Finds out, without starting HAD, whether the supervisor would get a fence for the scheduler."""

import subprocess
from functools import cache

from hadelect.config.model import Config
from hadelect.supervisor.fence import SAFE_KINDS
from hadelect.supervisor.interpreter import RUN_MODULE
from hadelect.supervisor.previous_run import living_init
from hadelect.system.commands import run_command

TRIAL_SECONDS = 10.0


def why_no_fence(config: Config) -> str:
    """Return the error of a start that would find no fence, or "" if no such error is known.

    The service may have more rights than this process. So nothing is tried if a running HAD has the
    fence already.
    """
    is_named = config.fence_tree in SAFE_KINDS
    if config.witness or config.controllee.external or (config.may_be_unfenced and not is_named):
        return ""
    wanted = (config.fence_tree,) if is_named else SAFE_KINDS
    _, in_use = living_init(str(config.state_dir))
    if in_use in wanted:
        return ""
    return try_fences(config.fence_tree) or ""


def why_only_cgroup(config: Config) -> str:
    """Return why the scheduler has or would get the fence `cgroup`, or "" if that is not known."""
    if config.witness or config.controllee.external or config.fence_tree not in ("auto", "cgroup"):
        return ""
    if config.fence_tree == "cgroup":
        return "HAD_FENCE_TREE = cgroup"
    if in_use := living_init(str(config.state_dir))[1]:
        return "the log of the running HAD says why" if in_use == "cgroup" else ""
    done = _trial("auto")
    return done.stderr if done else ""


def try_fences(fence_tree: str) -> str | None:
    """Return why this process can get no safe fence, "" if it can, or None if the trial failed."""
    done = _trial(fence_tree)
    return done.stdout if done else None


@cache
def _trial(fence_tree: str) -> subprocess.CompletedProcess[str] | None:
    """The trial is a program of its own, because a fork of a process with gRPC may only exec."""
    argv = [*RUN_MODULE, "hadelect.supervisor.trial", fence_tree]
    try:
        done = run_command(argv, TRIAL_SECONDS)
    except OSError, subprocess.TimeoutExpired:
        return None
    return done if done.returncode == 0 else None
