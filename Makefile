# The two commands of a newcomer are `make demo` and `make test`. Each makes the machine ready first
# (packaging/bootstrap.sh), which is quick where nothing is missing.

SUDO := $(shell [ "$$(id -u)" = 0 ] || command -v sudo)
PYTHON := .venv/bin/python
# sudo drops the variables that the laboratory and the tests read
KEPT := $(foreach name,$(filter CI LVSKEEPER_% PYTEST_ADDOPTS,$(.VARIABLES)),$(name)="$$$(name)")
AS_ROOT := $(SUDO) env $(KEPT)
COMMANDS := LVSKEEPER_COMMANDS=500 $(PYTHON) -m pytest -p no:cacheprovider tests/as_keepalived/test_scripts.py

.PHONY: help demo test integration quick kernels lint bench bench-long boots schedules elections stories services twins timelines commands chaos soak fuzz lock package bundle package-test releases ready-build ready-demo ready-quick ready-test ready-integration ready-servers ready-package clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ready-demo ## watch a director, then a pair: failures, repairs, fail-overs (3 to 4 minutes in a VM)
	@$(AS_ROOT) .venv/bin/lvskeeper demo

test: ready-test ## lint, the tests that depend only on the code, and the README's claims on IPVS (6 to 8 minutes)
	@$(AS_ROOT) packaging/test.sh

integration: ready-integration ## the other short tests: real clocks, other programs, more on IPVS (27 minutes)
	@$(AS_ROOT) packaging/test.sh integration

quick: ready-quick ## lint, and the quick tests that only compute, with few examples (70 seconds)
	@packaging/quick.sh

kernels: ready-servers ## the long tests, and all that need ip_vs, on the oldest and newest Debian kernel (several hours)
	@$(AS_ROOT) packaging/test.sh kernels

lint: ready-quick ## ruff, mypy, import-linter
	@packaging/lint.sh

bench: ready-integration ## CPU time and memory of the whole daemon, beside keepalived (6 minutes)
	@$(AS_ROOT) PYTHONPATH=tests $(PYTHON) -m bench $(PARTS)

bench-long: ready-integration ## fail-over times, and the kernel's part in a VM (3 hours)
	@$(AS_ROOT) PYTHONPATH=tests $(PYTHON) -m bench long

boots: ready-test ## boot the laboratory's VM 20 times and check each
	@$(PYTHON) tests/lab/boots.py 20

schedules: ready-test ## 200,000 schedules of the VRRP simulator, for a night (40 minutes)
	@LVSKEEPER_SCHEDULES=34000 $(PYTHON) -m pytest -p no:cacheprovider -o timeout=0 \
		--hypothesis-profile=night tests/sim

elections: ready-test ## faults and pairs of faults in the simulator, beside plain VRRP (30 minutes)
	@PYTHONPATH=tests $(PYTHON) -m sim.election.judge

stories: ready-test ## 450 stories of real servers that fail, with and without our shortcuts (3 minutes)
	@PYTHONPATH=tests $(PYTHON) -m sim.farm.judge 0 49

services: ready-integration ## the checks of 500 random services, beside keepalived (20 minutes)
	@PYTHONPATH=tests $(PYTHON) -m differential

twins: ready-integration ## 500 random VRRP files in keepalived and in lvskeeper (1 hour)
	@$(AS_ROOT) LVSKEEPER_TWINS=500 $(PYTHON) -m pytest -p no:cacheprovider -s tests/twins/test_random_files.py

timelines: ready-integration ## when the scripts of 100 random pairs run, in keepalived and in lvskeeper (10 minutes)
	@$(AS_ROOT) PYTHONPATH=tests $(PYTHON) -m timelines 0 99

commands: ready-integration ## 500 random commands of scripts in keepalived and in lvskeeper (3 minutes)
	@$(AS_ROOT) $(COMMANDS) -m 'not ipvs'
	@$(PYTHON) -m lvskeeper.lab run -- env $(COMMANDS) -m ipvs

chaos: ready-integration ## random faults, alone and in pairs, on two directors with all features (an hour)
	@$(AS_ROOT) PYTHONPATH=tests $(PYTHON) -m chaos

soak: ready-integration ## random connections and changes through a pair, with and without fast_path (2 hours)
	@$(PYTHON) -m lvskeeper.lab run --memory 3000 --timeout 9000 -- env LVSKEEPER_SOAK=7200 \
		$(PYTHON) -m pytest -p no:cacheprovider -s tests/e2e/fullnat/test_fast_path_soak.py

fuzz: ready-test ## a million inputs for the configuration language (half an hour)
	@PYTHONPATH=tests $(PYTHON) -m fuzz

lock: ## pin the newest Python packages for lint, tests and builds
	@packaging/lock.sh

package: ready-build ## build the packages of this system into dist/: .deb or rpm
	@if command -v apt-get >/dev/null; then packaging/deb.sh; else packaging/rpm.sh; fi

bundle: ready-build ## build dist/lvskeeper-VERSION-x86_64.tar.gz, which brings its own Python, for any x86-64 Linux
	@packaging/bundle.sh

package-test: ready-package ## install each package in a clean machine, serve clients, upgrade, remove (1 to 2 hours)
	@$(AS_ROOT) $(PYTHON) -m pytest -p no:cacheprovider tests/package/*_test.py

releases: ready-package ## all of CI, package-test and bench in clean Debian 12 and 13, and on a kernel with ip_vs (plan two days)
	@$(AS_ROOT) PYTHONPATH=tests $(PYTHON) -m releases

ready-build:
	@packaging/bootstrap.sh build

ready-demo:
	@packaging/bootstrap.sh demo

ready-quick:
	@packaging/bootstrap.sh quick

ready-test:
	@packaging/bootstrap.sh test

ready-integration:
	@packaging/bootstrap.sh integration

ready-servers:
	@packaging/bootstrap.sh servers

ready-package:
	@packaging/bootstrap.sh package

clean: ## remove what was made here: .venv, caches
	rm -rf .venv .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache dist
	find . -name __pycache__ -prune -exec rm -rf {} +
