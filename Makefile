# raycons: `make demo` shows it working, `make test` proves it. Needs make and Python 3.14.

VENV := .venv
BIN := $(VENV)/bin
# `make demo` installs only raycons and its dependencies. The other targets add the tools.
RUNTIME := $(VENV)/.raycons-runtime
STAMP := $(VENV)/.raycons-installed
NEWEST := .venv-newest-ray
OLDEST := .venv-lower-bounds
OTHER := .venv-other-python
# The sources of the site: beside docs, so that its links to other folders hold.
PAGES := .pages
INSTALL := -m pip install --quiet --disable-pip-version-check
PINNED := $(BIN)/python $(INSTALL) -c constraints.txt --no-build-isolation -e
# `make test-rest` starts PostgreSQL, etcd, etcdctl and MinIO, and the long tests Kubernetes' API
# server. A host that lacks one gets that of conda-forge: $(call conda,FOLDER,PACKAGE).
POSTGRES := $(VENV)/postgres
ETCD := $(VENV)/etcd
DEBIAN_ETCD := $(VENV)/debian-etcd
MINIO := $(VENV)/minio
KUBERNETES := $(VENV)/kubernetes
CHROMIUM := $(VENV)/chromium
SLURM := $(VENV)/slurm
SEAWEEDFS := $(VENV)/seaweedfs
NODEJS := $(VENV)/nodejs
AZURITE := $(VENV)/azurite
export PATH := $(PATH):$(CURDIR)/$(CHROMIUM)/bin:$(CURDIR)/$(POSTGRES)/bin:$(CURDIR)/$(ETCD)/bin:$(CURDIR)/$(MINIO)/bin:$(CURDIR)/$(KUBERNETES)/bin
conda = { $(PINNED) '.[dev-conda]' && $(BIN)/python tools/conda_forge.py $(1) $(2) || \
	{ rm -rf $(1); false; }; }
# A worker for each core (tests/scheduling.py). The markers are explained in tests/kinds.py.
PYTEST := $(BIN)/pytest -n auto
NEEDS_LINUX = test "$$(uname)" = Linux || \
	{ echo "The tests need Linux; make check and make demo do not" >&2; exit 1; }

# Take the first Python of this version on the path; `make setup PYTHON=...` overrides. Try every
# folder, because a shim of pyenv can fail and hide a Python that works.
VERSION := $(shell cat .python-version)
SUPPORTED := import sys; sys.exit("%d.%d" % sys.version_info[:2] != "$(VERSION)")
PYTHON ?= $(shell IFS=:; for folder in $$PATH; do for name in python$(VERSION) python3; do \
	"$$folder/$$name" -c '$(SUPPORTED)' 2>/dev/null && { echo "$$folder/$$name"; exit; }; done; done)
# Create a disposable environment, or replace one of another Python: $(call venv,FOLDER).
venv = $(1)/bin/python -c '$(SUPPORTED)' 2>/dev/null || $(BIN)/python -m venv --clear $(1)

# Nothing of the caller's Python may reach ours: an active virtualenv, a PYTHONPATH with another Ray,
# a pip that is told to install elsewhere, a Ray that is told to join another cluster, and what
# containers often ask for: no bytecode, so that every process compiles raycons anew.
unexport PYTHONPATH PYTHONHOME PYTHONSTARTUP VIRTUAL_ENV CONDA_PREFIX PYTHONDONTWRITEBYTECODE
unexport PIP_USER PIP_TARGET PIP_PREFIX PIP_REQUIRE_VIRTUALENV PIP_CONSTRAINT
unexport RAY_ADDRESS RAYCONS_ARCHIVE
export RAY_USAGE_STATS_ENABLED := 0

.DEFAULT_GOAL := help
.PHONY: figures debian-etcd help setup demo test test-rest test-all test-full newest-ray lower-bounds other-python kubernetes
.PHONY: slurm buckets benchmark behavior branches regressions notebooks docs dist pictures lint check format clean
# Each target uses all cores, and several install into the same environment.
.NOTPARALLEL:

help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(STAMP) ## create .venv with the pinned versions, and install PostgreSQL, etcd, MinIO and Chromium if they are missing
	@$(BIN)/python -c 'from raycons.lab.bench.databases.postgres import find_binaries; find_binaries()' 2>/dev/null || \
	$(call conda,$(POSTGRES),postgresql) || \
	echo "Some tests will fail without PostgreSQL: apt-get install postgresql" >&2
	@{ command -v etcd && command -v etcdctl; } >/dev/null || $(call conda,$(ETCD),etcd) || \
	echo "Some tests will fail without etcd: apt-get install etcd-server etcd-client" >&2
	@command -v minio >/dev/null || $(call conda,$(MINIO),minio-server) || \
	echo "Some tests will fail without MinIO: put its program minio on the PATH" >&2
	@command -v chromedriver >/dev/null || $(BIN)/python tools/debian.py chromium $(CHROMIUM) || \
	echo "The tests in a browser are skipped without Chromium and chromedriver on the PATH" >&2

# Users install their own packages into .venv, so refuse one of another Python instead of deleting it.
.PHONY: check-python
check-python:
	@if test -e $(VENV)/pyvenv.cfg; then $(BIN)/python -c '$(SUPPORTED)' 2>/dev/null || { \
	echo "$(VENV) doesn't have a working Python $(VERSION). Move it away or run 'make clean', and try again." >&2; \
	exit 1; }; else python="$(PYTHON)"; "$$python" -c '$(SUPPORTED)' 2>/dev/null || { printf '%s\n' >&2 \
	"raycons needs Python $(VERSION), the newest for which Ray has packages. $${python:-The PATH} doesn't provide it." \
	"Install it with 'uv python install $(VERSION)', 'pyenv install $(VERSION)' or 'brew install python@$(VERSION)'." \
	"If it is not on the PATH, add PYTHON=/path/to/python$(VERSION) to the make command."; exit 1; }; fi

$(RUNTIME): pyproject.toml constraints.txt | check-python
	@test -e $(VENV)/pyvenv.cfg || "$(PYTHON)" -m venv $(VENV) || { rm -rf $(VENV); \
	echo "$(PYTHON) cannot make a virtual environment; on Debian and Ubuntu: \
	apt-get install python$(VERSION)-venv" >&2; exit 1; }
	@echo "Installing raycons and its pinned dependencies into $(VENV) ..."
	@$(BIN)/python $(INSTALL) -c constraints.txt setuptools
	@$(PINNED) . --no-compile
	@touch $@

$(STAMP): $(RUNTIME)
	@echo "Installing the development tools into $(VENV) ..."
	@$(PINNED) '.[dev]' --no-compile
	@# pip would compile on one core, and also the packages' own tests. Like pip, ignore bad files.
	@$(BIN)/python -W ignore -m compileall -qq -j 0 -x /tests/ $(VENV)/lib raycons || true
	@touch $@

demo: $(RUNTIME) ## compare Raft and MultiPaxos on Ray: throughput, latency and failover; verify and report
	@$(BIN)/raycons demo --compare

lint: $(STAMP) ## run the linter and check the formatting
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

check: lint ## also run the type checker and the import layer check
	$(BIN)/python tools/private_names.py
	$(BIN)/mypy
	$(BIN)/lint-imports

test: lint ## run lint, the fast tests and failovers on Ray; requires Linux
	@$(NEEDS_LINUX)
	$(PYTEST) -m 'quick and not long'

test-rest: setup check ## run check and the remaining tests except the long ones, or only one KIND: pure, own_processes, shared_ray
	@$(NEEDS_LINUX)
	$(PYTEST) --workers-per-core=1.5 -m 'not quick and not long$(if $(KIND), and $(KIND))'

test-all: test test-rest ## run test and test-rest

# The long campaigns begin with another seed each time, unless it is named.
test-full: FIRST_SEED := $(shell date +%s)
test-full: check branches regressions setup newest-ray lower-bounds other-python kubernetes slurm buckets docs ## run everything, including the long tests
	@echo "The long campaigns begin with seed $(FIRST_SEED). To repeat them: make test-full FIRST_SEED=$(FIRST_SEED)"
	@$(PINNED) '.[dev-aws,dev-etcd,dev-frameworks,dev-models]'
	FIRST_SEED=$(FIRST_SEED) $(PYTEST) --fresh-workers -m 'not alone'
	$(BIN)/pytest --fresh-workers -m alone

branches: $(STAMP) ## list the branches of raycons/consensus that no scripted test reaches; fail if one has no reason
	$(BIN)/python -m tools.branches

regressions: $(STAMP) ## compare the results and the work of ordinary programs with the last release, or version OLD with NEW
	@$(NEEDS_LINUX)
	$(BIN)/python -m tools.regressions $(if $(OLD),--old $(OLD)) $(if $(NEW),--new $(NEW)) $(ONLY)

newest-ray: setup ## run the getting-started tests with the latest Ray release
	@$(call venv,$(NEWEST))
	@grep -v '^ray==' constraints.txt > $(NEWEST)/constraints.txt
	@$(NEWEST)/bin/python $(INSTALL) --upgrade \
	-c $(NEWEST)/constraints.txt setuptools 'ray[default]'
	@$(NEWEST)/bin/python $(INSTALL) \
	-c $(NEWEST)/constraints.txt --no-build-isolation -e '.[dev]'
	@$(NEWEST)/bin/python -c 'import ray; print("With Ray", ray.__version__)'
	$(NEWEST)/bin/pytest -n auto --fresh-workers tests/runtime/member/test_broken_calls.py \
	tests/test_promises.py tests/cli/test_commands.py tests/runtime/cluster/test_addresses.py tests/runtime/ray_internals

# Together these use each feature, and so each dependency, at least once.
FEATURES := tests/test_promises.py tests/test_readme.py::test_the_python_blocks_run \
	tests/test_protocols.py tests/cli/test_commands.py tests/cli/test_main.py tests/cli/test_output.py \
	tests/cli/test_etcd.py tests/features/queues/test_rules.py tests/runtime/store tests/features/transactions/test_docs.py \
	tests/runtime/cluster/test_metrics.py tests/dashboard/on_ray/test_browser.py \
	tests/features/archive/test_stores.py tests/features/jobs/input_files tests/runtime/system/test_both.py tests/runtime/ray_internals \
	tests/features/jobs/map_batches/test_jobs.py tests/features/jobs/map_batches/test_stores.py tests/runtime/member/test_broken_calls.py \
	tests/cli/test_batch_programs.py::test_a_notebook_shows_the_progress_in_the_cell_that_waits \
	tests/lab/bench/test_peers.py::test_a_peer_answers_what_was_written_and_is_measured

lower-bounds: setup ## test each feature once with the oldest dependencies that pyproject.toml allows
	@$(call venv,$(OLDEST))
	@$(BIN)/python tools/lower_bounds.py > $(OLDEST)/constraints.txt
	@$(OLDEST)/bin/python $(INSTALL) -c constraints.txt setuptools
	@$(OLDEST)/bin/python $(INSTALL) -c $(OLDEST)/constraints.txt --no-build-isolation \
	-e '.[archive,dashboard,data,metrics,notebooks,peers,pictures,postgres,dev-pytest]'
	$(OLDEST)/bin/pytest -n auto --fresh-workers -m '' $(FEATURES)

# 0.10.0 is the last release for Python 3.11. It comes from the history of this clone.
$(OTHER)/release: | $(STAMP)
	@test -x $(OTHER)/bin/python || python3.11 -m venv $(OTHER) 2>/dev/null || \
	{ rm -rf $(OTHER); $(call conda,$(OTHER),python=3.11 pip); }
	@mkdir -p $@.new && git archive bec55322 ':!tests' | tar -x -C $@.new
	@$(OTHER)/bin/python $(INSTALL) -c $@.new/constraints.txt ./$@.new pydantic
	@mv $@.new $@

other-python: $(STAMP) $(OTHER)/release ## move replicated classes from raycons 0.10.0 on Python 3.11 to this version
	$(BIN)/pytest -m long -k to_another_python tests/compatibility/test_frozen.py \
	tests/features/state_machine/test_upgrades_on_ray.py

kubernetes: $(STAMP) ## install kube-apiserver for the long tests, if it is missing
	@command -v kube-apiserver >/dev/null || $(call conda,$(KUBERNETES),kubernetes-server=1.34) || \
	echo "A long test will fail without kube-apiserver on the PATH" >&2

buckets: $(STAMP) ## install SeaweedFS and Azurite for the long tests, and Node.js 26 if it is missing
	@test -x $(SEAWEEDFS)/bin/weed || $(call conda,$(SEAWEEDFS),seaweedfs=4.18)
	@PATH="$(CURDIR)/$(NODEJS)/bin:$$PATH"; { command -v npm && node --version | grep '^v26\.'; } >/dev/null 2>&1 || \
	$(call conda,$(NODEJS),nodejs=26)
	@test -x $(AZURITE)/node_modules/.bin/azurite-blob || PATH="$(CURDIR)/$(NODEJS)/bin:$$PATH" \
	npm install --loglevel=error --no-audit --no-fund --ignore-scripts --prefix $(AZURITE) azurite@3.38.0

slurm: $(STAMP) ## unpack Debian's SLURM into .venv for the long tests, without starting a daemon
	@test -d $(SLURM) || $(BIN)/python tools/debian.py slurm $(SLURM) || { rm -rf $(SLURM); \
	echo "Without apt-get, the long tests of SLURM are skipped; otherwise they will fail" >&2; }

benchmark: $(STAMP) ## measure throughput, election latency and components, and compare them with the previous run
	$(BIN)/pytest benchmarks --benchmark-compare --benchmark-group-by=fullname --benchmark-sort=name

notebooks: setup ## execute the notebooks in place, and strip host-specific output
	$(BIN)/python -m tests.notebooks.refresh

debian-etcd: $(STAMP) ## unpack the etcd of Debian 13 into .venv, for the published comparisons
	@test -x $(DEBIAN_ETCD)/bin/etcd || $(BIN)/python tools/debian.py etcd $(DEBIAN_ETCD) || \
	echo "The comparisons with etcd need its release 3.5 or later on the PATH" >&2

# The README's picture is taken with its table, so that both show the same host and code.
figures: setup debian-etcd ## rerun the benchmarks for the manual's tables, or those in ONLY; requires Redis and a quiet host
	PATH="$(CURDIR)/$(DEBIAN_ETCD)/bin:$$PATH" $(BIN)/python -m tools.figures $(ONLY)
	$(if $(filter protocols,$(or $(ONLY),protocols)),$(BIN)/python -m tests.dashboard.pictures docs/images report.png)

behavior: $(STAMP) ## rewrite the table of each protocol under each fault, or its rows with the words in ONLY
	$(BIN)/python -m tools.behavior $(ONLY)

pictures: setup ## regenerate the manual's images: an election, the demo's report, the dashboard, and a chart of failovers
	$(BIN)/python -m tests.dashboard.pictures docs/images

docs: $(STAMP) ## build the manual and the API reference as a searchable site in build/docs
	@$(PINNED) '.[dev-docs]'
	@rm -rf build/docs $(PAGES)
	@$(BIN)/python docs/reference.py build/docs/api
	@cp -R docs $(PAGES) && cp CHANGELOG.md CONTRIBUTING.md SECURITY.md $(PAGES)
	@$(BIN)/sphinx-build --quiet --fail-on-warning --fresh-env --doctree-dir build/doctrees \
	--conf-dir docs $(PAGES) build/docs
	@rm -rf $(PAGES)
	@echo "Open build/docs/index.html"

dist: $(STAMP) ## build a source distribution, and a wheel from it, in dist
	@$(PINNED) '.[dev-dist]'
	@rm -rf dist
	$(BIN)/python -m build --no-isolation

format: $(STAMP) ## format the code
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

clean: ## remove .venv and all caches
	rm -rf $(VENV) $(NEWEST) $(OLDEST) $(OTHER) $(PAGES) build dist *.egg-info
	rm -rf .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
