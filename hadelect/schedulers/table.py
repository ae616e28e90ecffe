"""Lists the schedulers that hadelect knows, and finds the module that is responsible for a pool.

No file outside a scheduler's own package imports that package, except this one.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from hadelect.config.model import Config, ControlleeSpec, PoolView
from hadelect.core.frozen import replace
from hadelect.core.vocabulary import ActionKind
from hadelect.schedulers import htcondor, slurm, torque
from hadelect.schedulers.habits import NO_HABITS, Habits
from hadelect.schedulers.interface import Advertiser, ClusterFindings, Module, Program
from hadelect.schedulers.recipe import Recipe, SetupError
from hadelect.schedulers.service import Service
from hadelect.schedulers.unit_files import full_name
from hadelect.system.manual import manual
from hadelect.system.paths import is_file

MODULES = (htcondor.MODULE, htcondor.SCHEDD_MODULE, slurm.MODULE, torque.MODULE)
NAMES = ", ".join(module.name for module in MODULES)


def module_named(name: str) -> Module | None:
    return next((module for module in MODULES if module.name == name.lower()), None)


def module_of(path: str) -> Module | None:
    """Return the module that knows the program at `path`, or None."""
    name = Path(path).name
    known = (one for one in MODULES if one.program.is_called(name))
    return next(known, None) if name else None


def _module_that_starts(argv: Sequence[str]) -> Module | None:
    return next((one for one in MODULES if argv and one.started == Path(argv[0]).name), None)


def program_of(spec: ControlleeSpec) -> Program:
    """Return the `Program` that answers questions about this scheduler's command.

    The answer is the base class, which knows nothing, if the command is an unknown program or
    wrapper script, or if another manager starts the scheduler.
    """
    module = module_of(spec.argv[0]) if spec.argv else None
    return module.program(spec) if module else Program(spec)


def default_environment(config: Config) -> dict[str, str]:
    """Return the variables that the scheduler gets unless the administrator has set them."""
    found = (module.program.default_environment(config.controllee) for module in MODULES)
    service = service_of(lambda: config)
    return next(filter(None, found), {}) | (service.environment() if service else {})


def with_built_in_probe(config: Config) -> Config:
    """Add the program's built-in probe, unless <X>_CHECK or HAD_SCHEDULER is set."""
    key, built_in = ActionKind.CHECK.value, program_of(config.controllee).built_in_probe()
    if built_in is None or config.scheduler or key in dict(config.actions):
        return config
    probe, check = built_in
    return replace(config, actions=(*config.actions, (key, probe)), check=check)


def advertisers() -> list[Advertiser]:
    return [module.advertiser() for module in MODULES if module.advertiser]


def service_of(config: Callable[[], Config]) -> Service | None:
    """Return a new `Service` of the module that HAD_SCHEDULER names."""
    module = module_named(config().scheduler)
    return module.service(config) if module and module.service else None


def habits_of(config: Config) -> Habits:
    module = module_named(config.scheduler)
    return module.habits if module else NO_HABITS


def wrong_module(config: Config) -> Iterator[str]:
    """Yield an error if HAD_SCHEDULER is unknown, or does not fit the scheduler's program."""
    module, argv = module_named(config.scheduler), config.controllee.argv
    if config.scheduler and (module is None or module.service is None):
        known = " or ".join(one.name for one in MODULES if one.service)
        yield f"HAD_SCHEDULER: {config.scheduler} is not known; write {known}, or remove the line"
    elif module and not config.witness and module is not _module_that_starts(argv):
        yield (
            f"HAD_SCHEDULER: with {module.name}, hadelect must start {module.started} itself; set"
            f" {config.controllee.name} to the full path of that program, or remove the line"
        )


def background_warnings(config: Config) -> Iterator[str]:
    """Yield a warning if <X>_ARGS lacks the option that keeps the scheduler in the foreground."""
    spec = config.controllee
    name = Path(spec.argv[0]).name if spec.argv and spec.external is None else ""
    for module in MODULES:
        option = module.program.foreground_option(name)
        if option and option not in spec.argv[1:]:
            yield (
                f"{spec.name}: {name} goes to the background without {option}; add {option} to"
                f" {spec.name}_ARGS, so that hadelect notices its exit at once"
            )


def advice_on(config: Config) -> Iterator[str]:
    """Yield advice about the scheduler's settings that work, but could be better."""
    yield from program_of(config.controllee).advice()
    if external := config.controllee.external:
        harms = (one.program.advice_on_manager(" ".join(external.start)) for one in MODULES)
        if harm := next(filter(None, harms), ""):
            yield f"{harm}; let hadelect run the scheduler itself: {manual('admin/external.md')}"
    module = _module_that_starts(config.controllee.argv)
    if module and module.service and not config.scheduler:
        page = manual("admin/special-set-ups.md", "A pool without HAD_SCHEDULER")
        yield (
            f"with HAD_SCHEDULER = {module.name}, `status` is OK only while users are served:"
            f" {page}"
        )


def recipe_named(text: str) -> Recipe:
    """Return the recipe for the value of `init --scheduler`. Raises SetupError.

    `text` is the name of a module, or the full path of a program with its arguments.
    """
    program, _, arguments = text.strip().partition(" ")
    if module := module_named(program):
        return module.recipe(None)
    if not program.startswith("/"):
        raise SetupError(f"{text} is not a known scheduler: name {NAMES}, or a program's full path")
    if not (is_file(Path(program)) and os.access(program, os.X_OK)):
        raise SetupError(f"{program} is not a program; correct the path")
    return Recipe(program, arguments=arguments.strip())


def recipe_for(spec: ControlleeSpec) -> Recipe:
    """Return the recipe for the scheduler that hadelect.conf starts. Raises SetupError."""
    program = spec.argv[0] if spec.argv else ""
    module = _module_that_starts(spec.argv)
    return module.recipe(spec) if module else Recipe(program, spec)


def usual_unit(spec: ControlleeSpec) -> str:
    """Return the name of the unit that runs this scheduler without hadelect, or "" if unknown."""
    module = module_of(spec.argv[0]) if spec.argv else None
    return full_name(module.unit) if module and module.unit else ""


async def check_machines(pool: PoolView, seconds: float) -> ClusterFindings:
    """Return what is wrong in the scheduler's configuration on the cluster's machines.

    `hadelect check pool` may run on a machine that does not know the pool's scheduler. So each
    module is asked in turn, for at most `seconds`.
    """
    for module in MODULES:
        if (found := await module.program.check_machines(pool, seconds)) != ClusterFindings():
            return found
    return ClusterFindings()


async def rival_at(ip: str, port: int, seconds: float) -> str:
    """Return a warning if a scheduler's own failover daemon answers at a member's port, or ""."""
    for module in MODULES:
        if warning := await module.program.rival_at(ip, port, seconds):
            return warning
    return ""
