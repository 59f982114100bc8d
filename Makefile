# raycons: `make demo` shows it working, `make test` proves it. Needs make and Python 3.11 to 3.14.

VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.raycons-installed
NEWEST := .venv-newest-ray
# The tests start PostgreSQL, etcd and etcdctl, and the long ones Kubernetes' API server. A host that
# lacks one gets that of conda-forge: $(call conda,FOLDER,PACKAGE).
POSTGRES := $(VENV)/postgres
ETCD := $(VENV)/etcd
KUBERNETES := $(VENV)/kubernetes
export PATH := $(PATH):$(CURDIR)/$(POSTGRES)/bin:$(CURDIR)/$(ETCD)/bin:$(CURDIR)/$(KUBERNETES)/bin
conda = { command -v micromamba >/dev/null && \
	micromamba create --quiet --yes --prefix $(1) --channel conda-forge $(2); }
# Two at a time; what may not run beside what is in tests/lanes.py, and what runs alone is marked.
PYTEST := $(BIN)/pytest -n 2

# Ray has packages for these. The first such Python on the path is taken; `make setup PYTHON=...`
# overrides.
SUPPORTED := import sys; sys.exit(not (3, 11) <= sys.version_info[:2] <= (3, 14))
PYTHON ?= $(shell for python in python3 python3.14 python3.13 python3.12 python3.11; do \
	"$$python" -c '$(SUPPORTED)' 2>/dev/null && { echo "$$python"; break; }; done)

# Nothing of the caller's Python may reach ours: an active virtualenv, a PYTHONPATH with another Ray,
# a pip that is told to install elsewhere, a Ray that is told to join another cluster, and what
# containers often ask for: no bytecode, so that every process compiles raycons anew.
unexport PYTHONPATH PYTHONHOME PYTHONSTARTUP VIRTUAL_ENV CONDA_PREFIX PYTHONDONTWRITEBYTECODE
unexport PIP_USER PIP_TARGET PIP_PREFIX PIP_REQUIRE_VIRTUALENV PIP_CONSTRAINT
unexport RAY_ADDRESS
export RAY_USAGE_STATS_ENABLED := 0

.DEFAULT_GOAL := help
.PHONY: help setup demo test test-full newest-ray kubernetes benchmark notebooks docs check format clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-11s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(STAMP) ## make .venv and install the pinned versions (once)

$(STAMP): pyproject.toml constraints.txt
	@test -n "$(PYTHON)" && $(PYTHON) -c '$(SUPPORTED)' || { echo "raycons needs Python 3.11 to 3.14, \
	for which Ray has packages, on the PATH (or: make setup PYTHON=/path/to/python3.14)" >&2; exit 1; }
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV) || { rm -rf $(VENV); \
	echo "$(PYTHON) cannot make a virtual environment; on Debian and Ubuntu: \
	apt-get install python3-venv" >&2; exit 1; }
	@echo "Installing raycons and its pinned dependencies into $(VENV) ..."
	@# The pip that comes with Python 3.11 takes twice as long as its successors.
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt pip setuptools
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt \
	--no-build-isolation -e '.[dev]'
	@$(BIN)/python -c 'from raycons.bench.postgres import programs; programs()' 2>/dev/null || \
	$(call conda,$(POSTGRES),postgresql) || \
	echo "Some tests will fail without PostgreSQL: apt-get install postgresql" >&2
	@{ command -v etcd && command -v etcdctl; } >/dev/null || $(call conda,$(ETCD),etcd) || \
	echo "Some tests will fail without etcd: apt-get install etcd-server etcd-client" >&2
	@touch $@

demo: setup ## three members, load, five leader kills, a partition, a full restart; proofs and a report
	@$(BIN)/raycons demo

check: setup ## linters, types and import layers
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports

test: check ## check, and the tests; under 12 minutes on two cores
	$(PYTEST)

# The long campaigns begin with another seed each time, unless it is named.
test-full: FIRST_SEED := $(shell date +%s)
test-full: check newest-ray kubernetes ## the long tests too
	@echo "The long campaigns begin with seed $(FIRST_SEED). To repeat them: make test-full FIRST_SEED=$(FIRST_SEED)"
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt \
	--no-build-isolation -e '.[dev-aws,dev-etcd,dev-frameworks]'
	FIRST_SEED=$(FIRST_SEED) $(PYTEST) --fresh-workers -m 'not alone'
	$(BIN)/pytest --fresh-workers -m alone

newest-ray: setup ## the tests of the first steps, with the newest Ray that pip finds
	@test -x $(NEWEST)/bin/python || $(BIN)/python -m venv $(NEWEST)
	@grep -v '^ray==' constraints.txt > $(NEWEST)/constraints.txt
	@$(NEWEST)/bin/python -m pip install --quiet --disable-pip-version-check --upgrade \
	-c $(NEWEST)/constraints.txt pip setuptools 'ray[default]'
	@$(NEWEST)/bin/python -m pip install --quiet --disable-pip-version-check \
	-c $(NEWEST)/constraints.txt --no-build-isolation -e '.[dev]'
	@$(NEWEST)/bin/python -c 'import ray; print("With Ray", ray.__version__)'
	$(NEWEST)/bin/pytest tests/cli/test_commands.py tests/cluster/test_addresses.py

kubernetes: setup ## install kube-apiserver for the long tests, unless this host has it
	@command -v kube-apiserver >/dev/null || $(call conda,$(KUBERNETES),kubernetes-server=1.34) || \
	echo "A long test will fail without kube-apiserver: install it, or micromamba" >&2

benchmark: setup ## time the pieces, save the figures, compare them with the last saved ones
	$(BIN)/pytest benchmarks --benchmark-enable --benchmark-autosave --benchmark-compare \
	--benchmark-group-by=fullname --benchmark-sort=name --benchmark-columns=min,median,iqr,rounds

notebooks: setup ## execute the notebooks in place, and leave out where they ran
	$(BIN)/python -m tests.notebooks.refresh

docs: setup ## the API reference, from the docstrings, in build/docs
	@$(BIN)/python docs/reference.py build/docs
	@echo "Open build/docs/index.html"

format: setup ## rewrite the code in the one format
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

clean: ## remove .venv and every cache
	rm -rf $(VENV) $(NEWEST) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
	rm -rf .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
