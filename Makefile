# The two commands of a newcomer are `make demo` and `make test`. Each makes the machine ready first
# (packaging/bootstrap.sh), which is quick where nothing is missing.

SUDO := $(shell [ "$$(id -u)" = 0 ] || command -v sudo)
# Not PYTHON, in which the user names a Python for packaging/python.sh
VENV_PYTHON := .venv/bin/python
# sudo drops the variables that the laboratory and the tests read
KEPT := $(foreach name,$(filter CI LVSKEEPER_% PYTEST_ADDOPTS,$(.VARIABLES)),$(name)="$$$(name)")
AS_ROOT := $(SUDO) env $(KEPT)

.PHONY: help quick test integration release demo docs lint bench bench-long kernels soak boots clean-systems lock package bundle ready-build ready-demo ready-docs ready-quick ready-test ready-integration ready-servers ready-release clean

list = awk -F ':.*$(1) ' '/^[a-z-]+:.* $(1) / { printf "make %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

help:
	@$(call list,###)
	@printf '\nOne stretch of `make release`: STRETCH=daemon, packages or searches. Searches take SIZE=full and SEED=N.\n'
	@printf '\nOne part of `make release`, and the changes that need it:\n'
	@awk -F '"' '/^    Part\(/ { printf "  PART=%-11s %s\n", $$2, $$4 }' tests/release/parts.py
	@printf '\nOther targets:\n'
	@$(call list,##)

quick: ready-quick ### while you edit: lint, and the quick tests that only compute (70 seconds)
	@tests/tools/quick.sh

test: ready-test ### before a commit: lint, the tests that depend only on the code, the README's claims (6 to 8 minutes)
	@$(AS_ROOT) tests/tools/test.sh

integration: ready-integration ### after a change of the daemon: real clocks, other programs, more on IPVS (27 minutes)
	@$(AS_ROOT) tests/tools/test.sh integration

release: ready-release ### before a release: all that CI does not run, unless it has passed with the same inputs (hours)
	@exec $(AS_ROOT) PYTHONPATH=tests $(VENV_PYTHON) -m release $(PART) $(PARTS) \
		$(STRETCH:%=--stretch=%) $(SIZE:%=--size=%) $(SEED:%=--seed=%)

demo: ready-demo ## watch a director, then a pair: failures, repairs, fail-overs (3 to 4 minutes in a VM)
	@$(AS_ROOT) .venv/bin/lvskeeper demo

docs: ready-docs ## build the manual as a site with search, which needs no network: dist/site/index.html
	@rm -rf dist/site && $(VENV_PYTHON) tests/tools/manual_site.py dist/site && echo dist/site/index.html

lint: ready-quick ## ruff, mypy, import-linter
	@tests/tools/lint.sh

bench: ready-integration ## print CPU time and memory of the whole daemon, beside keepalived (6 minutes)
	@$(AS_ROOT) PYTHONPATH=tests $(VENV_PYTHON) -m bench $(PARTS)

bench-long: ready-integration ## print fail-over times, and the kernel's part in a VM (3 hours)
	@$(AS_ROOT) PYTHONPATH=tests $(VENV_PYTHON) -m bench long

kernels: ready-servers ## repeat the tests that need ip_vs on the oldest and newest Debian kernel (several hours)
	@$(AS_ROOT) tests/tools/test.sh kernels

soak: ready-integration ## repeat the soak test of fast_path for 2 hours
	@$(VENV_PYTHON) -m lvskeeper.lab run --memory 3000 --timeout 9000 -- env LVSKEEPER_SOAK=7200 \
		$(VENV_PYTHON) -m pytest -p no:cacheprovider -s tests/e2e/fullnat/test_fast_path_soak.py

boots: ready-test ## boot the laboratory's VM 20 times and check each
	@$(VENV_PYTHON) tests/lab/boots.py 20

clean-systems: ready-release ## repeat CI, the package tests and bench in clean Debian 12 and 13 (plan two days)
	@$(AS_ROOT) PYTHONPATH=tests $(VENV_PYTHON) -m tools.clean_systems

lock: ## pin the newest Python packages for lint, tests and builds
	@tests/tools/lock.sh

package: ready-build ## build the packages of this system into dist/: .deb or rpm
	@if command -v apt-get >/dev/null; then packaging/deb.sh; else packaging/rpm.sh; fi

bundle: ready-build ## build dist/lvskeeper-VERSION-x86_64.tar.gz, which brings its own Python, for any x86-64 Linux
	@packaging/bundle.sh

ready-build:
	@packaging/bootstrap.sh build

ready-demo:
	@packaging/bootstrap.sh demo

ready-docs:
	@packaging/bootstrap.sh docs

ready-quick:
	@packaging/bootstrap.sh quick

ready-test:
	@packaging/bootstrap.sh test

ready-integration:
	@packaging/bootstrap.sh integration

ready-servers:
	@packaging/bootstrap.sh servers

ready-release:
	@packaging/bootstrap.sh release

clean: ## remove what was made here: .venv, caches
	rm -rf .venv .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache dist
	find . -name __pycache__ -prune -exec rm -rf {} +
