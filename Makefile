# `make help` lists the targets. Everything that they need goes into .venv.

# Unless PYTHON is set, tools/venv.sh finds or downloads a supported one.
PYTHON ?=
VENV := .venv
BIN := $(VENV)/bin
ENSURE_VENV = sh tools/venv.sh "$(VENV)" "$(PYTHON)"
BROKER := $(VENV)/.broker-installed
TOOLS := $(VENV)/.tools-installed
OLDEST := $(VENV)/oldest
NEWEST := $(VENV)/newest
LOCK := deploy/constraints.txt
# uv does not read the settings of pip.
INDEX = $(addprefix --default-index ,$(or $(PIP_INDEX_URL),$(shell $(BIN)/python -m pip config get global.index-url 2>/dev/null)))
# Sets `build` to the compiled copy of the sources as they are now, or to nothing without a C compiler.
COMPILED_BUILD := build=$$($(BIN)/python -m tools.compiled)
WITH_BUILD := PYTHONPATH="$$build$${build:+$${PYTHONPATH:+:}}$$PYTHONPATH"
CORES = $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
PYTEST_ARGS ?=
# Arguments may select tests, and a partial run must not replace docs/compatibility.md.
MATRIX_ARGS = $(if $(PYTEST_ARGS),,--write-matrix)
# `make test` collects only these paths, and `make test-all` adds all other tests except those marked `release`.
QUICK_PATHS = $(shell grep '^[a-z]' tests/quick.txt)
UNIT := $(BIN)/pytest -n auto --dist worksteal --timeout-method=thread
COMPAT := $(BIN)/pytest compat_tests -n auto --dist loadgroup --no-loadscope-reorder
# Simulated worlds follow from their seed and from the order of sets, which Python otherwise draws for each process.
# Threads of NumPy and LightGBM would spin while they wait for a core that other workers use.
STEADY := PYTHONHASHSEED=0 OMP_NUM_THREADS=1 OPENBLAS_NUM_THREADS=1 OMP_WAIT_POLICY=PASSIVE
# Tests start hundreds of processes, which would compile the same files again and again where nobody keeps the result.
export PYTHONDONTWRITEBYTECODE :=
# .ci/install puts programs there.
export PATH := $(PATH):$(CURDIR)/.cache/programs/bin:$(CURDIR)/.cache/kaskade/bin

DATA ?= data
LISTENERS ?= PLAINTEXT://127.0.0.1:9092
HTTP ?= 127.0.0.1:9644

.DEFAULT_GOAL := help
.PHONY: help setup start demo hello check test test-all test-release lint unit unit-rest unit-cpu-bound compat-rest oldest newest search coverage mutations compiled compat kafka minio emulators kubernetes evidence bench docs lock release clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo
	@echo "Variables for make start: DATA=$(DATA) LISTENERS=$(LISTENERS) HTTP=$(HTTP) ARGS='--set num.partitions=4' SPRAWL_COMPILE=0"

$(BIN)/python:
	@$(ENSURE_VENV)

# An earlier attempt may have left an environment with an unsupported Python, so both installs check it again.
$(BROKER): pyproject.toml $(LOCK) | $(BIN)/python
	@$(ENSURE_VENV)
	@echo "Installing Sprawl into $(VENV)..." >&2
	@$(BIN)/python -m tools.environment
	@touch $@

$(TOOLS): pyproject.toml deploy/worker/pyproject.toml $(LOCK) | $(BIN)/python
	@$(ENSURE_VENV)
	@echo "Installing Sprawl and its test dependencies into $(VENV)..." >&2
	@$(BIN)/python -m tools.environment dev
	@touch $(BROKER) $@

setup: $(TOOLS) ## create .venv with all dependencies

start: $(BROKER) ## start a broker on 127.0.0.1:9092; `make compiled start` waits for the compiled build
	@exec $(BIN)/python -m tools.launch start --summary --data-dir $(DATA) --listeners $(LISTENERS) --http $(HTTP) \
		--set auto.create.topics.enable=true $(if $(BUCKET),--bucket "$(BUCKET)") $(ARGS)

demo: $(BROKER) ## run a ten-minute demo: three brokers, a predicted hotspot and a failover
	@exec $(BIN)/python -m tools.launch demo $(ARGS)

hello: $(BROKER) ## produce a record to the running broker, and consume it
	$(BIN)/sprawl-admin topic create hello --if-not-exists
	$(BIN)/sprawl-admin topic produce hello --value "Hello from $$(hostname)"
	$(BIN)/sprawl-admin topic consume hello

check: lint test ## run lint and the quick tests

# One worker takes the clients' tests, which mostly wait, while the others keep the cores busy.
test: $(TOOLS) ## run tests/quick.txt: the core, Python clients, a failover, and each optional feature
	@$(STEADY) $(UNIT) -m quick $(QUICK_PATHS) $(PYTEST_ARGS)

test-all: ## run all CI checks; continues after a failure, and lists all failures at the end
	@.ci/run --no-install

test-release: export SPRAWL_COMPILE := trained
test-release: ## before a release: all variants of tests, Ceph, newest libraries, new examples, and a shuffled order
	.ci/install --release
	seed=$$(date +%s); echo "--shuffle $$seed"; $(MAKE) --keep-going newest search unit compat \
		PYTEST_ARGS="--shuffle $$seed" MATRIX_ARGS=--write-matrix

lint: export MYPY_NUM_WORKERS = $(CORES)
lint: $(TOOLS) ## check style, types and imports
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	@# On a busy machine, its workers may start too slowly for mypy, which then ends with code 2.
	$(BIN)/mypy || { test $$? -eq 2 && MYPY_NUM_WORKERS=0 $(BIN)/mypy; }
	$(BIN)/lint-imports

unit: $(TOOLS) ## run all of tests/
	$(STEADY) $(UNIT) tests $(PYTEST_ARGS)

unit-rest: $(TOOLS)
	$(STEADY) $(UNIT) tests -m 'not quick and not release and not cpu_bound' --durations=10 $(PYTEST_ARGS)

# CI runs these at the lowest priority, where they can wait for a core for many minutes.
unit-cpu-bound: $(TOOLS)
	$(STEADY) $(UNIT) tests -m 'not quick and not release and cpu_bound' -n $(CORES) --timeout=3600 $(PYTEST_ARGS)

search: export HYPOTHESIS_PROFILE := search
search: $(TOOLS) ## run the property tests with new random examples
	$(BIN)/pytest tests -n auto -m hypothesis $(PYTEST_ARGS)

COVERED_TESTS ?= tests/base/security tests/broker tests/tiers tests/registry tests/records tests/cluster tests/storage tests/scenarios
coverage: $(TOOLS) ## report the branches of safety-critical code that no test reaches, also in build/coverage/html
	rm -rf build/coverage
	$(STEADY) $(BIN)/coverage run -m pytest -n auto --timeout=3600 -m 'not needs and not release' $(COVERED_TESTS) $(PYTEST_ARGS)
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage html --quiet --directory build/coverage/html
	$(BIN)/coverage report

mutations: $(TOOLS) ## list random changes of safety-critical code that no test notices; ARGS='--seed 7' repeats a sample
	$(STEADY) $(BIN)/python -m tools.mutation $(ARGS)

# Versions without a wheel for this Python are no choice: pip could not install them either, or would compile for minutes.
COMPILED := aiohttp cramjam crc32c cryptography google-re2 librt lightgbm lz4 msgspec numpy pyyaml rocksdict uvloop yarl zstandard
$(OLDEST): pyproject.toml | $(TOOLS)
	@rm -rf $@
	@$(BIN)/uv pip install --quiet --python $(BIN)/python $(INDEX) --resolution lowest-direct \
		$(addprefix --only-binary ,$(COMPILED)) --target $@ -r pyproject.toml --extra otel --extra schemas
	@touch $@

newest: $(TOOLS) ## test with the libraries that pip installs today without the lock file
	@rm -rf $(NEWEST)
	@$(BIN)/uv pip install --quiet --python $(BIN)/python $(INDEX) --target $(NEWEST) -r pyproject.toml --extra sql
	PYTHONPATH="$(CURDIR)/$(NEWEST)" $(BIN)/pytest -n auto tests/features/sql tests/test_start.py tests/storage tests/admin tests/operations tests/server/api

oldest: $(OLDEST) ## test with the oldest libraries that pyproject.toml allows
	PYTHONPATH="$(CURDIR)/$(OLDEST)" $(BIN)/pytest -n auto tests/protocol/test_compression.py tests/protocol/test_records.py \
		tests/storage/cleanup/test_compaction.py tests/storage/files/test_index_store.py tests/storage/log/test_log.py tests/storage/log/test_recovery.py \
		tests/node/collectors/test_otel.py tests/records/schemas tests/base/security/test_bearer.py tests/base/wire/test_certificates.py \
		tests/admin/test_every_command.py $(PYTEST_ARGS)

kafka: $(TOOLS) ## download Apache Kafka for comparisons (needs Java and Maven)
	$(BIN)/python -m tools.bench.kafka_dist --fetch

minio: | $(BIN)/python ## build MinIO for tests, unless it is installed (needs Go; takes minutes, once)
	$(BIN)/python -m tools.minio

emulators: | $(BIN)/python ## fetch fake-gcs-server and Azurite, for tests of gs:// and az:// (needs Go and npm)
	$(BIN)/python -m tools.emulators

# A training run starts brokers with the test harness.
compiled: $(if $(filter trained,$(SPRAWL_COMPILE)),$(TOOLS),$(BROKER)) ## wait for the compiled build, and print its directory for PYTHONPATH
	@$(BIN)/python -m tools.environment --deferred
	@$(BIN)/python -m tools.compiled

compat: $(TOOLS) minio emulators ## run all of compat_tests/ with a compiled broker, and write the matrix
	$(COMPILED_BUILD) && $(WITH_BUILD) $(COMPAT) $(MATRIX_ARGS) $(PYTEST_ARGS)

# The clients' quick tests run again, because the broker of `make test` is not compiled.
compat-rest: $(TOOLS)
	$(COMPILED_BUILD) && $(WITH_BUILD) $(COMPAT) -m '(feature or not quick) and not release' --durations=10 $(PYTEST_ARGS)

kubernetes: $(TOOLS) ## drain and resize the Helm chart's pods under a producer (needs root; reports missing programs)
	$(BIN)/python -m tools.kubernetes $(ARGS)

evidence: $(TOOLS) ## run the long trials of docs/evidence.md that are due for this release; ARGS=--list shows them
	$(STEADY) $(BIN)/python -m tools.evidence $(ARGS)

bench: $(TOOLS) ## measure the README's comparison with Apache Kafka; up to 90 minutes (needs Java, Maven and Go)
	$(COMPILED_BUILD) && $(WITH_BUILD) $(BIN)/python -m tools.bench.production $(ARGS)

docs: $(TOOLS) ## regenerate the reference pages in docs/, and build the site in build/site
	$(BIN)/python -m tools.docs
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict --quiet

lock: $(TOOLS) ## pin the libraries for tests, the container and releases; ARGS=--upgrade upgrades them
	$(BIN)/uv pip compile --quiet $(INDEX) pyproject.toml --all-extras --universal --python-version $(file <.python-version) \
		--no-header --no-annotate --no-emit-package sprawl-broker --output-file $(LOCK) $(ARGS)

release: $(TOOLS) ## build wheels, source archive, chart, SBOM and checksums in dist/
	@$(BIN)/python -m tools.environment release
	$(BIN)/python -m tools.release

clean: ## remove .venv, caches and build output, but not data/
	rm -rf $(VENV) build dist .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
