# Two commands for a stranger (`make up`, `make test`), one for a contributor (`make check`).

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
ARGS ?=

.PHONY: up test integration check lint nightly wheel clean

# The tests start hundreds of programs, which begin faster with their bytecode.
test: export PYTHONDONTWRITEBYTECODE =

up: $(VENV)/.runtime  ## set up the environment, start a node that plays and learns, open its dashboard
	@$(BIN)/ringrift up $(ARGS)

test: $(VENV)/.dev  ## set up the environment with the test tools, run every test that needs no root
	@$(BIN)/python -m pytest -n auto --maxprocesses 8 --dist worksteal $(ARGS)

integration: $(VENV)/.dev  ## run the tests that use network namespaces and real servers (Linux, root)
	@sh tests/integration/install.sh
	@$(BIN)/python -m pytest tests/integration $(ARGS)

lint: $(VENV)/.dev  ## format, lint, types and the layer rule
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/basedpyright
	$(BIN)/lint-imports

nightly: $(VENV)/.dev  ## more simulated clusters and fresh games than there is patience for in a day
	$(BIN)/ringrift sim --seeds 2000 --nodes 5
	$(BIN)/ringrift sim --seeds 200 --nodes 7
	$(BIN)/ringrift sim --seeds 200 --nodes 5 --tier driver
	$(BIN)/python tests/engine/fresh_games.py 2000

wheel: export XDG_CACHE_HOME = $(CURDIR)/build
wheel: export RINGRIFT_COMPILED = $(CURDIR)/build/ringrift/numba
wheel: $(VENV)/.dev  ## build dist/*.whl with its kernels compiled for processors like this one
	@rm -rf build dist
	$(BIN)/python -m ringrift.train.runner.precompile
	@find build -name '*lock' -delete
	$(BIN)/python -m pip wheel --quiet --no-deps --no-build-isolation -w dist .

check: lint test  ## everything a change must pass

$(VENV)/bin/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
	    { echo "ringrift needs Python 3.11 or newer; run: make PYTHON=/path/to/python3.11 $(MAKECMDGOALS)" >&2; exit 2; }
	$(PYTHON) -m venv $(VENV)

# Python compiles what is used when it is used; all of it would take a minute.
$(VENV)/.runtime: $(VENV)/bin/python pyproject.toml constraints.txt
	$(BIN)/python -m pip install --quiet --no-compile --disable-pip-version-check -c constraints.txt -e .
	@touch $@

$(VENV)/.dev: $(VENV)/.runtime
	$(BIN)/python -m pip install --quiet --no-compile --disable-pip-version-check -c constraints.txt -e '.[dev]'
	@touch $@

clean:  ## forget the environment (data directories are never touched)
	rm -rf $(VENV)
