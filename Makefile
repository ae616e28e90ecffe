# Every target works from nothing on a fresh Debian machine (root: Debian packages are installed when missing).
# VENV: where everything is installed; SEEDS: how many bad days `make sim` lives; SOAK: seconds; PYTEST, BENCH: more
# options for pytest and the benchmark; CORE_COVERAGE: per cent asked of hadelect/core (100).

# Every process that a test starts would compile all that it imports.
unexport PYTHONDONTWRITEBYTECODE
# Seconds that a story of tests/e2e allows for other work on this machine, before it gives up.
export HADELECT_PATIENCE ?= 30

VENV ?= .venv
SEEDS ?= 1000
SOAK ?= 3600
PYTEST ?=
BENCH ?=
RPM_PYTHON ?= 3.12
TORQUE ?=
export HADELECT_TORQUE = $(abspath $(TORQUE))
NEWEST ?=
export HADELECT_NEWEST = $(filter-out 0,$(NEWEST))
WITHOUT ?=
export HADELECT_WITHOUT = $(filter-out 0,$(WITHOUT))
ROOT ?= /var/cache/hadelect-tests/debian13
BIN := $(VENV)/bin
PYTHON := $(BIN)/python
# Core and simulator run on all cores, and who has nothing left to do takes over from who has. The others wait for
# processes for half of their time: more of them at once than two cores. So does e2e, in four labs.
ALL := --numprocesses=auto --dist=worksteal
UNIT := --numprocesses=4 --dist=worksteal --ignore=tests/e2e --ignore=tests/simulator --ignore=tests/core

DEBIAN := e2fsprogs iproute2 nftables openssl procps util-linux
# File systems and clocks that only `make test-all` tries; an NFS server, and what mounts it.
MORE := btrfs-progs faketime rsync xfsprogs fuse3 libfuse2 libnfs13 nfs-ganesha-vfs
COMPILER := gcc libc6-dev python3-dev  # For mypyc.
BROWSER := chromium
SLURM := iputils-arping munge slurm-client slurmctld slurmd  # A real scheduler, for end-to-end tests.
MACHINES := debootstrap gdb lintian rpm systemd-container
PEERS := keepalived rsync  # What the benches compare with.

.PHONY: install dev deb rpm demo test prepare-tests prepare-machines test-all test-release test-real soak-real check format proto docs unit e2e bench performance sim sim-compiled explore soak sim-soak clean

# What an administrator needs: .venv/bin/hadelect.
install: $(VENV)/installed
	scripts/built-from

# What a developer needs besides.
dev: $(VENV)/developed

$(VENV)/installed: pyproject.toml scripts/make-venv
	scripts/make-venv $(VENV) .
	touch $@

$(VENV)/developed: pyproject.toml scripts/make-venv
	scripts/make-venv $(VENV) '.[dev]' --no-compile  # Most of it is never imported.
	touch $(VENV)/installed $@

# dist/hadelect_*.deb, for the release of this machine: Debian 12 or 13, or Ubuntu 24.04 or 26.04.
# ANY_RELEASE=1 tries another release. DEBFULLNAME and DEBEMAIL name the maintainer.
deb:
	scripts/package/deb dist

# dist/hadelect-*.rpm, for RHEL, Alma and Rocky 9 with their python3.12, or with RPM_PYTHON=3.11.
rpm:
	scripts/package/rpm dist $(RPM_PYTHON)

demo: install
	$(BIN)/hadelect demo

# What every change must pass, in minutes. What needs root or a tool that cannot be installed is skipped, and says so.
test: dev
	$(MAKE) --no-print-directory --jobs=2 check prepare-tests
	$(PYTHON) -m tests.everything --quick $(PYTEST)

# Collecting compiles the tests once; else each of six processes would do it. Errors are shown when the tests run.
prepare-tests: dev
	scripts/debian-packages $(DEBIAN) || true
	$(PYTHON) -m pytest tests --collect-only -qq >/dev/null || true

# Every story, the core with its coverage, a real slurmctld. Run it before an issue is called resolved.
test-all: dev check prepare-tests
	scripts/debian-packages $(DEBIAN) $(MORE) $(SLURM) $(BROWSER)
	scripts/debian-unpacked $(VENV)/debian prometheus
	$(PYTHON) -m pytest tests/core $(ALL) --cov --cov-report= $(PYTEST)
	scripts/core-coverage $(BIN)/coverage
	$(PYTHON) -m tests.everything $(MORE_TESTS) $(PYTEST)

# Before a release: also the mutants, all seeds, every story in both modes, and all parts of test-real.
test-release:
	$(MAKE) --no-print-directory test-all MORE_TESTS=--release
	$(MAKE) --no-print-directory test-real

prepare-machines:
	scripts/debian-packages $(DEBIAN) $(MACHINES)
	scripts/debian-root $(ROOT)
	$(if $(HADELECT_NEWEST),scripts/debian-newest-root $(ROOT) $(ROOT)-newest)

# Debian 13 machines with systemd, HTCondor and Slurm, and the package. Needs root. ROOT is kept between runs.
# PART=slurm_service runs only tests/real/test_slurm_service.py. TORQUE=DIR adds the stories of TORQUE, for which
# no package exists: DIR is the DESTDIR of its `make install`.
# PART=disturbances runs those of all schedulers, and WITHOUT=1 runs them without hadelect.
# NEWEST=1 takes Slurm and HTCondor from Debian's testing suite.
test-real: dev prepare-machines
	scripts/debian-unpacked $(VENV)/debian prometheus
	HADELECT_ROOT=$(ROOT) $(PYTHON) -m pytest tests/real$(if $(PART),/test_*$(PART).py) --numprocesses=2 --dist=loadfile -rPfE --show-capture=stdout $(PYTEST)
	@$(if $(TORQUE),,$(if $(filter torque%,$(or $(PART),torque)),echo "The stories of TORQUE were skipped. TORQUE=DIR names its installation."))

# Random faults and deeds of an administrator on such machines, for SOAK seconds. SEED repeats a run.
# WITH names the scheduler; the default is slurm.
soak-real: dev prepare-machines
	HADELECT_ROOT=$(ROOT) HADELECT_SOAK=$(SOAK) HADELECT_SEED=$(SEED) HADELECT_SOAK_WITH=$(WITH) $(PYTHON) -m pytest tests/real/soak.py -s $(PYTEST)

# One verb: format, lint, types, imports, generated code and tables without a diff.
check: dev
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	scripts/proto-current $(PYTHON)

format: dev
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

# Generated modules lie flat in hadelect/pb, imported as `from hadelect.pb import control_pb2`.
# The mapped include path (-Ihadelect/pb=…) makes protoc itself write that import path, so that
# nothing is edited afterwards. A proto that imports another says `import "hadelect/pb/x.proto"`.
proto: dev
	scripts/make-proto $(PYTHON) .

# Pages of the manual that come from the code and the tests; tests prove them current.
docs: dev
	$(PYTHON) -m tests.config.variables_page docs/reference/variables.md
	$(PYTHON) -m tests.cli.commands_page docs/reference/commands.md
	$(PYTHON) -m tests.metrics_page docs/reference/metrics.md
	$(PYTHON) -m tests.faults.messages_page docs/reference/messages.md
	$(PYTHON) -m tests.e2e.fault_page docs/developer/faults.md

unit: dev
	$(PYTHON) -m pytest tests/core $(ALL) --cov --cov-report= $(PYTEST)
	scripts/core-coverage $(BIN)/coverage
	$(PYTHON) -m pytest $(UNIT) $(PYTEST)
	$(PYTHON) -m pytest tests/simulator $(ALL) $(PYTEST)

e2e: dev
	scripts/debian-packages $(DEBIAN) $(MORE) $(SLURM) $(BROWSER)
	scripts/debian-unpacked $(VENV)/debian prometheus
	$(PYTHON) -m pytest tests/e2e --numprocesses=4 --dist=worksteal $(PYTEST)

bench: dev
	scripts/debian-packages $(DEBIAN) $(PEERS)
	$(PYTHON) -m tests.bench $(BENCH)

# A full run on a quiet machine, and the page with its tables and pictures: docs/developer/performance.md.
# The bench prints which goals it has missed; only a run that cannot measure fails.
performance: dev
	scripts/debian-packages $(DEBIAN) $(PEERS)
	mkdir -p build
	$(PYTHON) -m tests.bench --json build/bench.json $(BENCH) || [ $$? = 1 ]
	$(PYTHON) -m tests.bench.report build/bench.json docs/developer

sim: install
	$(PYTHON) -m tests.simulator --seeds $(SEEDS)

# The same days, several times as fast, after some minutes in which core and simulator are compiled.
sim-compiled: dev
	scripts/debian-packages $(COMPILER)
	$(PYTHON) scripts/sim_compiled.py --seeds $(SEEDS)

# Every order of events in a small pool, to the depth that ten minutes allow.
explore: install
	$(PYTHON) -m tests.simulator.explore --minutes 10

# Real members in bad weather, every core busy, for SOAK seconds; then how it went (-rP).
soak: dev
	scripts/debian-packages $(DEBIAN)
	HADELECT_SOAK=$(SOAK) $(PYTHON) -m pytest tests/e2e/test_weather.py -rP --numprocesses=2 $(PYTEST)

# Simulated bad days until something breaks, or somebody stops it.
sim-soak: install
	$(PYTHON) -m tests.simulator --seeds 1000000

clean:
	rm -rf $(VENV) .coverage .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .hypothesis
