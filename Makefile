# `make up` starts a node, `make test` runs the quick tests, and `make check` runs all checks.

# The version in .python-version if it is installed, because the tests cannot use a newer one.
PYTHON ?= $(firstword $(shell command -v "python$$(cat .python-version)") python3)
VENV := .venv
BIN := $(VENV)/bin
ARGS ?=
PYTEST = $(BIN)/python -m pytest -n auto --maxprocesses 8 --dist worksteal

# pip's arguments for the PyTorch build that suits the NVIDIA driver and GPUs. Empty for PyPI's build.
TORCH ?= $(shell $(BIN)/python -m tools.select_software torch)

.PHONY: up test test-extended test-arm test-minimum integration check lint generate docs nightly mutate soak soak-models wheel clean

# The tests start hundreds of Python processes, which load faster from cached bytecode.
test test-extended test-arm: export PYTHONDONTWRITEBYTECODE =

up: $(VENV)/.runtime  ## install ringrift, start a node and open its dashboard
	@$(BIN)/ringrift up $(ARGS)

test: $(VENV)/.dev  ## install the development tools and run the quick tests
	@$(PYTEST) -m 'not extended and not slow' $(ARGS)

test-extended: $(VENV)/.dev  ## run the tests that start nodes or take longer
	@$(PYTEST) -m 'extended and not slow' $(ARGS)

test-arm: build/arm/python  ## compare x86-64 with emulated ARM (Debian 12)
	@$(BIN)/python -m tests.arm build/arm

build/arm/python: $(VENV)/.dev tests/arm/install.sh
	bash tests/arm/install.sh $(@D) $(BIN)/python

test-minimum: build/minimum/.installed  ## create a cluster and train a model with the oldest accepted dependencies
	rm -rf build/minimum/run
	build/minimum/bin/python -m tests.minimum build/minimum/run

build/minimum/.installed: $(VENV)/.dev
	$(BIN)/python -m venv --clear $(@D)
	$(BIN)/python -m tools.minimum_versions > $(@D)/constraints.txt
	$(@D)/bin/python -m pip install --quiet --no-compile --disable-pip-version-check -c $(@D)/constraints.txt -e .
	@touch $@

integration: $(VENV)/.dev  ## run the tests that use network namespaces and real servers (Linux, root)
	@sh tests/integration/install.sh
	@$(BIN)/python -m pytest tests/integration $(ARGS)

lint: $(VENV)/.dev  ## check formatting, lint rules, types, import layers and documented names
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/ruff check --config tools/base_layer.toml ringrift
	$(BIN)/python -m tools.generate_client --check
	$(BIN)/python -m tools.documented_names
	$(BIN)/basedpyright
	$(BIN)/lint-imports

generate: $(VENV)/.dev  ## regenerate the synchronous client, then the reference pages
	@$(BIN)/python -m tools.generate_client
	@$(MAKE) --no-print-directory docs

docs: $(VENV)/.dev  ## regenerate the reference pages in docs/reference
	@$(BIN)/python -m tools.docgen

nightly: $(VENV)/.dev test-minimum  ## run the slow tests, long cluster simulations and randomized engine tests
	$(BIN)/ringrift sim --seeds 2000 --nodes 5
	$(BIN)/ringrift sim --seeds 200 --nodes 7
	$(BIN)/ringrift sim --seeds 200 --nodes 5 --tier driver
	$(BIN)/ringrift sim --seeds 100 --tier pipeline
	$(BIN)/ringrift sim --seeds 1 --nodes 50 --tier pipeline --hours 48
	$(BIN)/python -m tests.support.engine.fresh_games 2000
	$(BIN)/python -m pytest -m slow

mutate: $(VENV)/.dev  ## test a sample of mutants of the code that guards data and trust (Linux, bubblewrap)
	@$(BIN)/python -m tools.mutation $(ARGS)

soak: $(VENV)/.dev  ## train on a local cluster whose workers fail, lie and leave (20 to 60 minutes)
	@$(BIN)/python -m pytest tests/soak/test_faulty_workers.py --capture=no --tb=short $(ARGS)

soak-models: $(VENV)/.dev  ## train the large networks on real nodes (two hours; Linux, root)
	@sh tests/integration/install.sh
	@$(BIN)/python -m pytest tests/soak/test_large_models.py $(ARGS)

soak-%: $(VENV)/.dev  ## run a fault or soak script in tests/soak, as in `make soak-faults`
	@$(BIN)/python -m tests.soak.$* $(ARGS)

wheel: export XDG_CACHE_HOME = $(CURDIR)/build/wheel
wheel: export RINGRIFT_COMPILED = $(CURDIR)/build/wheel/ringrift/numba
wheel: $(VENV)/.dev  ## build dist/*.whl with kernels precompiled for this CPU type
	@rm -rf build/wheel
	@rm -f dist/ringrift-*.whl
	$(BIN)/python -m ringrift.train.runner.precompile
	$(BIN)/python -m ringrift.serve.precompile
	@find build/wheel -name '*lock' -delete
	$(BIN)/python -m pip wheel --quiet --no-deps --no-build-isolation -w dist .

check: lint test test-extended  ## run all checks that a change must pass

# The target is pip, because a failed or interrupted `venv` has already created bin/python.
$(VENV)/bin/pip:
	@$(PYTHON) -m tools.select_software python || \
	    { echo "Or choose an installed Python: make PYTHON=/path/to/python3.14 $(MAKECMDGOALS)" >&2; exit 2; }
	$(PYTHON) -m venv $(VENV) || { rm -f $(BIN)/python*; exit 2; }

# --no-compile saves about a minute; Python compiles each module on first import instead.
$(VENV)/.runtime: $(VENV)/bin/pip pyproject.toml constraints.txt
	@$(BIN)/python -m tools.select_software python
	$(BIN)/python -m pip install --quiet --no-compile --disable-pip-version-check -c constraints.txt -e . $(TORCH)
	@touch $@

$(VENV)/.dev: $(VENV)/.runtime
	$(BIN)/python -m pip install --quiet --no-compile --disable-pip-version-check -c constraints.txt -e '.[dev,onnx,tensorboard]'
	@touch $@

clean:  ## delete the virtual environment (data directories are kept)
	rm -rf $(VENV)
