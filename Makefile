# Needs Python 3.11, make and, for `bench`, apt. Everything else goes into .venv.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
SEEDS ?= 1..300
export PYTHONPATH := $(CURDIR)/src
# Tests start hundreds of processes. They share compiled bytecode, which this variable would prevent.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: demo reference test test-slow seeds fuzz test-long test-repeat compat console-test sql-test docs-test lint unit redis-py-test signal-test package-test sim sim-mutants chaos kubernetes-test bench profile clean format

define make-venv
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' \
	  || { echo "quoit needs Python 3.11 or newer: make PYTHON=python3.11 ..."; exit 1; }
	@echo "Installing the packages of $(1) into $(VENV). This can take a minute."
	@$(BIN)/python -m pip --version >/dev/null 2>&1 || $(PYTHON) -m venv $(VENV)
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check -r $(1)
	@printf '%s\n' "$(CURDIR)/src" > "$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_path("purelib"))')/quoit-src.pth"
	@printf '#!/bin/sh\nexec "$$(dirname "$$0")/python" -m quoit "$$@"\n' > $(BIN)/quoit && chmod +x $(BIN)/quoit
	@touch $(2)
endef

$(VENV)/.run: requirements.txt
	$(call make-venv,requirements.txt,$@)

$(VENV)/.dev: requirements.txt requirements-dev.txt
	$(call make-venv,requirements-dev.txt,$@)

$(VENV)/.bench: requirements.txt requirements-dev.txt requirements-bench.txt
	$(call make-venv,requirements-bench.txt,$@)

demo: $(VENV)/.run
	@$(BIN)/python -m quoit demo

test: lint unit

# Run the random simulated clusters of CI, and 20 more. A change to src/ can give each seed another run.
seeds: $(VENV)/.dev
	$(BIN)/python -m pytest -n 2 --dist worksteal tests/sim/test_runs.py
	$(BIN)/python -m quoit sim --jobs 2 --seeds 1..20

unit: $(VENV)/.dev
	$(BIN)/python -m pytest -n 2 --dist worksteal -m "not slow and not long" tests

# Run the tests that `make test` leaves out to stay within five minutes. CI runs both.
test-slow: $(VENV)/.dev
	$(BIN)/python -m pytest -n 2 --dist worksteal -m "slow and not long" tests

# Send random commands to quoit's handlers and to a real server, and compare the replies. COMMANDS is their number in
# each test, and SEED=1 chooses other commands.
COMMANDS ?= 500000
fuzz: $(VENV)/.dev
	COMMANDS=$(COMMANDS) $(BIN)/python -m pytest -n 2 -k "random or large" tests/compare

# Run what takes too long for CI: long scenarios, new random examples, and more simulated clusters.
test-long: $(VENV)/.dev
	$(BIN)/python -m pytest -n 2 -m long tests
	EXPLORE=1 $(BIN)/python -m pytest -n 2 --dist loadfile tests/property tests/fuzz tests/agreement
	$(BIN)/python -m quoit sim --seeds $(SEEDS)
	$(MAKE) redis-py-test REDIS_PY_TESTS="real and not long"

# Run the tests with real processes TIMES times, and keep two cores busy in half of the runs. A single failure is a bug.
TIMES ?= 20
test-repeat: $(VENV)/.dev
	$(BIN)/python scripts/repeat_tests.py $(TIMES)

# Run the tests of the clients with the oldest release of redis-py that quoit supports, and with some between that and the
# pinned one. Those that kill real servers need a quiet machine and more time, so only `make test-long` runs them with these
# releases.
# ONLY_FILE names one or more files of tests/client, as in .ci/run.
REDIS_PY ?= 5.0.1 6.2.0 6.4.0 7.2.2 8.1.0
REDIS_PY_TESTS ?= not real and not long
ONLY_FILE ?=
redis-py-test: $(VENV)/.dev
	@set -e; for version in $(REDIS_PY); do \
	  place=$(VENV)/redis-py/$$version; \
	  test -d $$place || $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps \
	    --target $$place redis==$$version; \
	  export PYTHONPATH="$(CURDIR)/$$place:$(CURDIR)/src"; \
	  $(BIN)/python -c 'import redis; print("redis-py", redis.__version__)'; \
	  $(BIN)/python -m pytest -n 2 --dist worksteal -m "$(REDIS_PY_TESTS)" \
	    --ignore tests/client/test_examples.py $(or $(addprefix tests/client/,$(ONLY_FILE)),tests/client); \
	done

# Run the tests of signals and eager tasks that can fail only with a newer Python, in an environment of their own.
NEW_PYTHON ?= python3.14
signal-test:
	$(MAKE) PYTHON=$(NEW_PYTHON) VENV=$(VENV)/new-python $(VENV)/new-python/.dev
	$(VENV)/new-python/bin/python -m pytest -m "not long" tests/client/test_held_locks.py \
	  tests/client/test_interrupted_loops.py tests/sql/test_interrupted_locks.py tests/client/test_locks_of_redis_py.py \
	  tests/client/test_eager_tasks.py

# Run Celery, RQ and other libraries on a cluster, each with real workers, in an environment of their own. Those for
# Node.js need Node.js 20 and npm.
COMPAT := $(VENV)/compat
HAS_NODE := node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)' && npm --version
compat:
	@test -x $(COMPAT)/bin/python || $(PYTHON) -m venv $(COMPAT)
	@$(COMPAT)/bin/python -m pip install --quiet --disable-pip-version-check \
	  -r requirements-dev.txt -r tests/compat/requirements.txt
	@test -d $(COMPAT)/arq || $(COMPAT)/bin/python -m pip install --quiet --disable-pip-version-check \
	  --target $(COMPAT)/arq -r tests/compat/requirements-arq.txt
	@if ($(HAS_NODE)) >/dev/null 2>&1; then \
	  mkdir -p $(COMPAT)/node && cp tests/compat/package.json $(COMPAT)/node \
	    && npm install --prefix $(COMPAT)/node --no-audit --no-fund --loglevel=error; \
	else \
	  rm -rf $(COMPAT)/node; \
	  echo "Skipping BullMQ and the other libraries for Node.js: there is no Node.js 20 or newer with npm."; \
	fi
	NODE_MODULES="$(CURDIR)/$(COMPAT)/node/node_modules" \
	  PYTHONPATH="$(CURDIR)/src:$(CURDIR)" $(COMPAT)/bin/python -m pytest -m long tests/compat
	PYTHONPATH="$(CURDIR)/$(COMPAT)/arq:$(CURDIR)/src:$(CURDIR)" $(COMPAT)/bin/python -m pytest -m long -k arq tests/compat

# Use the web console of real clusters in a headless browser. This needs `chromium` and npm. SCREENSHOTS=folder keeps
# pictures of all views.
CONSOLE := $(VENV)/console
console-test: $(VENV)/.dev
	@command -v chromium >/dev/null || { echo "The tests of the console need chromium on the PATH."; exit 1; }
	@test -d $(CONSOLE)/playwright || $(BIN)/python -m pip install --quiet --disable-pip-version-check \
	  --target $(CONSOLE) playwright==1.66.1
	@test -d $(CONSOLE)/node_modules/axe-core \
	  || npm install --prefix $(CONSOLE) --no-audit --no-fund --loglevel=error axe-core@4.14.1
	AXE="$(CURDIR)/$(CONSOLE)/node_modules/axe-core/axe.min.js" SCREENSHOTS="$(SCREENSHOTS)" \
	  PYTHONPATH="$(CURDIR)/$(CONSOLE):$(CURDIR)/src" $(BIN)/python -m pytest -m long tests/console

# Run tests of Django and SQLAlchemy with sqlite3 and with quoit, and compare. ONLY=django or sqlalchemy runs one suite,
# and STORE=memory or nodes one kind of store.
sql-test: $(VENV)/.dev
	PYTHONPATH="$(CURDIR)/src:$(CURDIR)" $(BIN)/python scripts/sql_test.py $(VENV)/sql-test \
	  $(if $(ONLY),--only $(ONLY)) $(if $(STORE),--store $(STORE))

# Build the wheel and the sdist, and use the wheel in an empty environment.
package-test: $(VENV)/.dev
	$(BIN)/python scripts/package_test.py

lint: $(VENV)/.dev
	$(BIN)/ruff check src tests benchmarks scripts examples
	$(BIN)/ruff format --check src tests benchmarks scripts examples
	$(BIN)/mypy
	$(BIN)/lint-imports

# Generate the pages of docs/reference that describe commands, settings, metrics and the admin API.
reference: $(VENV)/.dev
	PYTHONPATH="$(CURDIR)/src:$(CURDIR)" $(BIN)/python scripts/reference.py

# Run the examples in the documentation. PAGE=docs/how-to/errors.md runs those of one page.
docs-test: $(VENV)/.dev
	@$(BIN)/python scripts/docs_test.py $(PAGE)

format: $(VENV)/.dev
	$(BIN)/ruff check --fix src tests benchmarks scripts examples
	$(BIN)/ruff format src tests benchmarks scripts examples

sim: $(VENV)/.run
	$(BIN)/python -m quoit sim --seeds $(SEEDS)

sim-mutants: $(VENV)/.dev
	$(BIN)/python -m tests.mutants

# Cause real faults in clusters of real nodes, in separate namespaces. This needs root. CONSENSUS=raft or paxos
# runs one protocol, ONLY=name runs one scenario, and SEED=number repeats the random choices of a run.
chaos: $(VENV)/.dev
	@command -v nft >/dev/null || (apt-get update -qq && apt-get install -y -qq nftables) \
	  || echo "no nft: faults of the network will be skipped"
	@PYTHONPATH=src:. $(BIN)/python -m tests.chaos \
	  $(if $(CONSENSUS),--consensus $(CONSENSUS)) $(if $(SEED),--seed $(SEED)) \
	  $(foreach name,$(ONLY),--only $(name))

# Run deploy/kubernetes.yaml under the real API server and StatefulSet controller, with pods as processes. This needs
# root. If the programs are not on the PATH, micromamba installs them. KEEP=DIRECTORY keeps the logs there.
KUBERNETES := $(CURDIR)/$(VENV)/kubernetes
kubernetes-test: $(VENV)/.run
	@export PATH="$$PATH:$(KUBERNETES)/bin"; \
	for program in kube-apiserver kube-controller-manager kubectl etcd; do \
	  command -v $$program >/dev/null || micromamba create --yes --quiet --prefix "$(KUBERNETES)" \
	    --channel conda-forge kubernetes-server=1.34 kubernetes-client=1.34 etcd \
	    || { echo "Put $$program on the PATH, or micromamba, which installs it."; exit 1; }; \
	done; \
	PYTHONPATH=src:. $(BIN)/python -m tests.deploy $(if $(KEEP),--keep "$(KEEP)")

# Compare quoit with other systems, or with an older commit: make bench AGAINST=COMMIT. Both accept ROUNDS=40 and
# ROWS=set-64,get-64. ROWS=commands compares single commands with Redis, and ROWS=one-client compares `memory:` and
# `file:` with fakeredis and SQLite. ROWS=transactions measures transactions over several shards, and
# ROWS=long how long clients wait for the long commands of others.
bench: $(VENV)/$(if $(AGAINST),.run,.bench)
ifdef AGAINST
	@$(BIN)/python benchmarks/against.py '$(AGAINST)' \
	  $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ROWS),--rows $(ROWS))
else
	@command -v redis-server >/dev/null || (apt-get update -qq && apt-get install -y -qq redis-server) \
	  || echo "no redis-server: its rows will be skipped"
	$(BIN)/python benchmarks/compare.py $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ROWS),--rows $(ROWS))
endif

profile: $(VENV)/.bench
	$(BIN)/python benchmarks/profile_node.py

clean:
	rm -rf $(VENV) .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache quoit-local
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
