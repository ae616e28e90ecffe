# `make help` lists the targets. Each target installs what it needs; only root can install the system's packages.

ifneq ($(shell uname -s),Linux)
$(error hadelect needs Linux)
endif

# Otherwise, every process would compile all that it imports.
unexport PYTHONDONTWRITEBYTECODE

VENV ?= .venv
SEEDS ?= 1000
SOAK ?= 3600
PYTEST ?=
TORQUE ?=
export HADELECT_TORQUE = $(abspath $(TORQUE))
NEWEST ?=
export HADELECT_NEWEST = $(filter-out 0,$(NEWEST))
WITHOUT ?=
export HADELECT_WITHOUT = $(filter-out 0,$(WITHOUT))
ROOT ?= /var/cache/hadelect-tests/debian13
BIN := $(VENV)/bin
# An installation points at this directory, so a moved or copied checkout must install again.
STAMP := $(VENV)/checkout-$(firstword $(shell pwd -P | cksum))

# Most tests wait for processes for half of their time, so two cores can serve four workers.
PARALLEL := $(BIN)/python -m pytest --numprocesses=4 --dist=worksteal
# For developers, every warning is an error. So is a skipped test, on a machine that can run all tests.
STRICT = -W error $(shell scripts/is-privileged && echo --fail-on-skip)
SELECTION := not release
# Without a seed, the property tests try the same inputs in each run.
NEW_INPUTS := --hypothesis-seed=$(shell date +%s)

DEBIAN := btrfs-progs e2fsprogs git iproute2 nftables openssl procps rsync util-linux
# Only `make test-all` needs these: a false clock, XFS, and an NFS server with its client.
FOR_SLOW_TESTS := faketime xfsprogs fuse3 libfuse2 libnfs13 nfs-ganesha-vfs
COMPILER := gcc libc6-dev  # For mypyc.
BROWSER := chromium
CLIENTS := curl jq protobuf-compiler  # For the examples in docs/reference/api.md.
SLURM := munge slurm-client slurmctld slurmd  # A real scheduler, for end-to-end tests.
MACHINES := debootstrap gcc gdb libc6-dev lintian rpm systemd-container
GUEST := openssh-client qemu-system-x86 qemu-utils  # For a machine with a kernel of its own.
CONTAINERS := debootstrap git podman runc e2fsprogs iproute2 systemd-container
COMPETITORS := keepalived  # What the benches compare with.

.PHONY: install help demo test deb rpm dev format check proto docs html test-ci test-all test-anywhere test-real test-release
.PHONY: prepare-machines prepare-guest soak soak-real database-trial sim sim-compiled explore measurements clean

### For users

install: $(STAMP).installed  ## Install hadelect as .venv/bin/hadelect.
	scripts/built-from

demo: install  ## Show an election and failovers on this machine.
	$(BIN)/hadelect demo

test: $(STAMP).testable  ## Run the quick tests. They need no root.
	$(PARALLEL) $(PYTEST)

# DEBFULLNAME and DEBEMAIL name the maintainer.
deb:  ## Build the package for Debian and Ubuntu, in dist/.
	scripts/package/deb dist

rpm:  ## Build the package for RHEL 8, 9 and 10 and their relatives, in dist/.
	scripts/package/rpm dist

clean:  ## Delete .venv and the caches.
	rm -rf $(VENV) .coverage .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .hypothesis

help:  ## List the targets.
	@awk -F ':.*## ' '/^### / { print gap substr($$0, 5) ":"; gap = "\n" } /^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile
	@echo
	@echo "PYTHON=/path/to/python3.15 chooses the Python for a new .venv. PYTEST='-x' gives options to pytest."
	@echo
	@echo "Options for test-real:"
	@echo "  PART=slurm_service  Run only the files in tests/real whose names end so."
	@echo "  NEWEST=1            Take Slurm and HTCondor from Debian's testing suite."
	@echo "  TORQUE=DIR          Add the stories of TORQUE. DIR is the DESTDIR of its installation."
	@echo "  WITHOUT=1           Run PART=disturbances without hadelect."
	@echo "Options for soak-real:"
	@echo "  WITH=NAME           Choose slurm (the default), htcondor or torque."
	@echo "  SEED=N              Repeat a run."

### For each change

dev: $(STAMP).developed  ## Install all tools for development into .venv.

$(STAMP).installed: pyproject.toml scripts/make-venv
	scripts/make-venv $(VENV) .
	touch $@

# Collecting compiles the tests once. Otherwise, each worker would compile them.
$(STAMP).testable: pyproject.toml scripts/make-venv
	scripts/make-venv $(VENV) '.[test]' --no-compile
	-$(BIN)/python -m pytest --collect-only >/dev/null
	touch $(STAMP).installed $@

$(STAMP).developed: pyproject.toml scripts/make-venv
	scripts/make-venv $(VENV) '.[dev]' --no-compile
	touch $(STAMP).installed $(STAMP).testable $@

format: dev  ## Format the code, and fix what ruff can fix.
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

check: dev  ## Check the format, lint, types, imports and generated code.
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	scripts/proto-current $(BIN)/python

proto: dev  ## Generate hadelect/pb from the files in proto/.
	scripts/make-proto $(BIN)/python .

docs: dev  ## Generate those pages of the manual that come from the code.
	$(BIN)/python -m scripts.pages

# Sphinx would not check the links of an unchanged page again, so each build begins anew.
html: dev  ## Render the manual as a site in build/html, and check its links.
	rm -rf build/html
	$(BIN)/python -m sphinx --conf-dir scripts/sphinx --fail-on-warning --quiet . build/html
	@echo "Open build/html/index.html in a browser."

test-ci: check html  ## Run what every change must pass: check, html, test, and some slower tests.
	scripts/debian-packages $(DEBIAN) $(BROWSER) $(CLIENTS) || true
	scripts/conda-program $(VENV)/conda grpcurl || true
	PYTEST_ADDOPTS='$(STRICT)' $(MAKE) --no-print-directory test
	$(PARALLEL) $(STRICT) -m 'ci and not (full or release)' $(PYTEST)

### Long tests and measurements

test-all: check html  ## Run the slow tests and every end-to-end story, too. Needs root.
	scripts/debian-packages $(DEBIAN) $(FOR_SLOW_TESTS) $(SLURM) $(BROWSER) $(CLIENTS) $(COMPETITORS)
	scripts/conda-program $(VENV)/conda grpcurl || true
	scripts/debian-unpacked $(VENV)/debian prometheus
	$(PARALLEL) $(STRICT) $(NEW_INPUTS) tests/core --cov --cov-report= $(PYTEST)
	scripts/core-coverage $(BIN)/coverage
	$(PARALLEL) $(STRICT) $(NEW_INPUTS) -m '$(SELECTION)' --ignore=tests/core --ignore=tests/e2e $(PYTEST)
	$(PARALLEL) $(STRICT) $(NEW_INPUTS) -m '$(SELECTION)' tests/e2e $(PYTEST)
	$(BIN)/python -I tests/support/old_kernel.py $(PARALLEL) -W error -m '$(SELECTION)' tests/supervisor $(PYTEST)

test-anywhere: $(STAMP).testable  ## Run demo and test in containers, and a failover on an old system. Needs root.
	scripts/debian-packages $(CONTAINERS)
	HADELECT_ROOT=$(ROOT) $(BIN)/python -m pytest tests/real/anywhere.py tests/real/old_system.py -v -rPfE --show-capture=stdout $(PYTEST)

prepare-machines:
	scripts/debian-packages $(DEBIAN) $(MACHINES)
	scripts/debian-root $(ROOT)
	$(if $(HADELECT_NEWEST),scripts/debian-newest-root $(ROOT) $(ROOT)-newest)

prepare-guest: prepare-machines
	scripts/debian-packages $(GUEST)
	scripts/debian-guest $(ROOT) $(ROOT)-guest

# The machines' root file system is kept in ROOT between runs.
test-real: dev prepare-machines $(if $(filter %$(PART),kernel),prepare-guest)  ## Test the package with real systemd, HTCondor and Slurm. Needs root.
	scripts/debian-unpacked $(VENV)/debian prometheus
	HADELECT_ROOT=$(ROOT) $(BIN)/python -m pytest tests/real$(if $(PART),/test_*$(PART).py) -W error --numprocesses=2 --dist=loadfile -rPfE --show-capture=stdout $(PYTEST)
	@$(if $(TORQUE),,$(if $(filter torque%,$(or $(PART),torque)),echo "The stories of TORQUE were skipped. TORQUE=DIR names its installation."))

test-release:  ## Run every test that exists, which takes hours. Needs root.
	$(MAKE) --no-print-directory test-all SELECTION='release or not release'
	$(MAKE) --no-print-directory test-anywhere
	$(MAKE) --no-print-directory test-real

soak: dev  ## Run members on a bad network and busy cores, for SOAK=3600 seconds. Needs root.
	scripts/debian-packages $(DEBIAN)
	HADELECT_SOAK=$(SOAK) $(BIN)/python -m pytest tests/e2e/test_lossy_network.py -rP --numprocesses=2 $(PYTEST)

soak-real: dev prepare-machines  ## Cause random faults around a real scheduler, for SOAK=3600 seconds. Needs root.
	HADELECT_ROOT=$(ROOT) HADELECT_SOAK=$(SOAK) HADELECT_SEED=$(SEED) HADELECT_SOAK_WITH=$(WITH) $(BIN)/python -m pytest tests/real/soak.py -s $(PYTEST)

database-trial: dev prepare-machines  ## Cut the power of a head node that runs Slurm's database. Needs root.
	HADELECT_ROOT=$(ROOT) $(BIN)/python -m pytest tests/real/database.py -s $(PYTEST)

sim: install  ## Simulate SEEDS=1000 pools with random faults.
	$(BIN)/python -m tests.simulator --seeds $(SEEDS)

sim-compiled: dev  ## Compile the simulator first, which pays off for long runs.
	scripts/debian-packages $(COMPILER)
	$(BIN)/python scripts/sim_compiled.py --seeds $(SEEDS)

explore: install  ## Try every order of events in a small pool, for ten minutes.
	$(BIN)/python -m tests.simulator.explore --minutes 10

# The parts run one after the other, and need quiet cores. PYTEST='-k schedd' repeats one part.
measurements: dev prepare-machines  ## Measure the figures of the manual, and write their tables. Needs root.
	scripts/debian-packages $(COMPETITORS)
	HADELECT_ROOT=$(ROOT) $(BIN)/python -m pytest tests/real/measure/failovers.py tests/real/measure/costs.py tests/real/measure/scale.py -W error -sv $(PYTEST)
	$(MAKE) --no-print-directory docs
