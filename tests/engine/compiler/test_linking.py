"""Calls between kernels, within a process and through the disk cache."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.extended

SCRIPT = """
import os
import sys

import numba
import numpy as np

from ringrift.engine.compiler import linking
from ringrift.engine.compiler.jit import inline_kernel, kernel

linking._MAX_INLINED_LINES = 20

@kernel
def double(number):
    return 2 * number

@(inline_kernel if os.environ.get("INLINE") else kernel)
def total(values, start):
    for value in values:
        if value < 0:
            raise ValueError("negative", value)
        start += double(value)
    return start

@kernel
def both(values):
    return total(values, 1) + total(values[1:], 2)

@kernel
def outer(values):
    return both(values) + 100

@numba.njit(cache=True)
def foreign(values):
    return both(values) + 100

entry = globals()[sys.argv[1]]
assert entry(np.array([1, 2, 3])) == (25 if entry is both else 125)
try:
    entry(np.array([1, -1]))
except ValueError as error:
    print(error)
print(sum(entry.stats.cache_hits.values()))
if isinstance(total, linking.Kernel):
    print([it.code is not None for each in (double, total) for it in each.routines.values()])
else:
    print("stock")
"""
ERROR = "('negative', -1)"


def run(directory: Path, entry: str, **env: str) -> list[str]:
    """Call one kernel in a new process. Return its error, cache hits and the routines' sizes."""
    source = directory / "kernels" / "script.py"
    if not source.exists():
        source.parent.mkdir()
        source.write_text(SCRIPT)
    done = subprocess.run(
        [sys.executable, source, entry],
        env=os.environ | {"NUMBA_CACHE_DIR": str(directory / "cache")} | env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_cached_entry_point_includes_the_routines_that_it_calls(tmp_path: Path) -> None:
    # `total` is large, and is compiled once although its callers pass different constants.
    assert run(tmp_path, "outer") == [ERROR, "0", "[False, True]"]
    for path in tmp_path.glob("cache/*/kernels/script.total-*"):
        path.unlink()
    assert run(tmp_path, "outer") == [ERROR, "1", "[]"]


def test_large_routine_is_inlined_on_request(tmp_path: Path) -> None:
    assert run(tmp_path, "outer", INLINE="1") == [ERROR, "0", "[False, False]"]


def test_new_callers_link_to_cached_routines(tmp_path: Path) -> None:
    run(tmp_path, "outer")
    assert run(tmp_path, "both") == [ERROR, "0", "[True]"]
    assert run(tmp_path, "foreign") == [ERROR, "0", "[]"]
    assert run(tmp_path, "foreign") == [ERROR, "1", "[]"]


def test_stock_compilation_bypasses_the_linker_and_has_its_own_cache(tmp_path: Path) -> None:
    run(tmp_path, "outer")
    assert run(tmp_path, "outer", RINGRIFT_STOCK_NUMBA="1") == [ERROR, "0", "stock"]
    assert run(tmp_path, "outer", RINGRIFT_STOCK_NUMBA="1") == [ERROR, "1", "stock"]
    assert run(tmp_path, "outer", RINGRIFT_STOCK_NUMBA="0") == [ERROR, "1", "[]"]


def test_bounds_checking_does_not_load_unchecked_code(tmp_path: Path) -> None:
    run(tmp_path, "outer")
    assert run(tmp_path, "outer", NUMBA_BOUNDSCHECK="1")[1] == "0"


@pytest.mark.parametrize("command", [["engine", "bench"], ["node", "--data", "data"]])
def test_invalid_compiler_switch_is_refused(tmp_path: Path, command: list[str]) -> None:
    done = subprocess.run(
        [Path(sys.executable).with_name("ringrift"), *command],
        env=os.environ | {"RINGRIFT_STOCK_NUMBA": "stock"},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 2
    assert "Invalid RINGRIFT_STOCK_NUMBA 'stock'. Set it to 1" in done.stderr
