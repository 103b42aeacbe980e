"""Kernel compilation, cache sharing and cache invalidation."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from ringrift.engine import baselines, heuristic, kernels
from ringrift.engine.compiler import jit
from ringrift.engine.config import CONFIGS
from ringrift.engine.state import tables_for
from tests.support.engine.games import kernel_digest, random_game
from tests.support.paths import ROOT

GAMES, STEPS = 40, 150
SUPPORT = ROOT / "tests/support/engine/games.py"


@pytest.mark.extended
def test_compiled_kernels_match_interpreted_kernels() -> None:
    """Without JIT, NumPy checks bounds and overflow, which compiled code does not."""
    command = [sys.executable, "-W", "error", str(SUPPORT), str(GAMES), str(STEPS)]
    plain = os.environ | {"NUMBA_DISABLE_JIT": "1"}
    done = subprocess.run(command, env=plain, capture_output=True, text=True, check=True)
    assert done.stdout.strip() == kernel_digest(GAMES, STEPS)


@pytest.mark.slow
def test_linked_kernels_match_stock_compilation() -> None:
    command = [sys.executable, "-W", "error", str(SUPPORT), str(GAMES), str(STEPS)]
    stock = os.environ | {"RINGRIFT_STOCK_NUMBA": "1"}
    done = subprocess.run(command, env=stock, capture_output=True, text=True, check=True)
    assert done.stdout.strip() == kernel_digest(GAMES, STEPS)


def test_every_config_runs_the_same_compiled_code() -> None:
    for config in CONFIGS:
        t = tables_for(config)
        for step, _ in enumerate(random_game(t, 1)):
            if step > 20:
                break
    for entry in (kernels.legal_moves, kernels.apply_move):
        assert len(entry.signatures) == 1  # pyright: ignore


@pytest.mark.extended
def test_import_does_not_set_numba_cache_dir() -> None:
    """Subprocesses would treat the variable as a user override and recompile."""
    code = "import os, ringrift.engine.compiler.jit; print(os.environ.get('NUMBA_CACHE_DIR'))"
    for chosen in ({}, {"NUMBA_CACHE_DIR": "/here"}):
        rest = {name: value for name, value in os.environ.items() if name != "NUMBA_CACHE_DIR"}
        done = subprocess.run(
            [sys.executable, "-c", code], env=rest | chosen, capture_output=True, check=True
        )
        assert done.stdout.decode().strip() == chosen.get("NUMBA_CACHE_DIR", "None")


def test_digest_depends_on_file_names_and_contents(tmp_path: Path) -> None:
    def digest(name: str, text: str) -> str:
        folder = tmp_path / f"{len(list(tmp_path.iterdir()))}"
        folder.mkdir()
        (folder / name).write_text(text)
        return jit.sources_digest(folder)

    same = digest("a.py", "x = 1")
    assert digest("a.py", "x = 1") == same
    assert len({same, digest("a.py", "x = 2"), digest("b.py", "x = 1")}) == 3


def test_cache_key_covers_the_packages_that_a_kernel_calls(tmp_path: Path, monkeypatch) -> None:
    keys = set()
    for name in ("old", "edited"):
        (callee := tmp_path / name).mkdir()
        (callee / "a.py").write_text(name)
        monkeypatch.setitem(jit.KERNEL_PACKAGES, tmp_path / "caller", (callee,))
        keys.add(jit._compute_cache_key.__wrapped__(tmp_path / "caller"))
    assert len(keys) == 2


def test_x86_level_requires_all_features_of_lower_levels() -> None:
    second = {"cx16", "popcnt", "sahf", "sse4.2", "ssse3", "aes"}
    third = second | {"avx2", "bmi", "bmi2", "f16c", "fma", "lzcnt", "movbe"}
    fourth = third | {"avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"}
    levels = [jit.detect_x86_level(features) for features in (second, third, fourth)]
    assert levels == ["x86-64-v2", "x86-64-v3", "x86-64-v4"]
    assert jit.detect_x86_level(third - {"fma"}) == "x86-64-v2"
    assert jit.detect_x86_level(fourth - {"fma"}) == "x86-64-v2"
    assert jit.detect_x86_level({"neon", "fullfp16"}) is None


KERNEL = """
import pathlib
import sys

from ringrift.engine.compiler import jit

if len(sys.argv) > 1:
    jit.COMPILED_FOLDER = pathlib.Path(sys.argv[1])
    jit._find_roots_once.cache_clear()

@jit.kernel
def double(number: int) -> int:
    return 2 * number

assert double(4) == 8
print(sum(double.stats.cache_hits.values()))
"""


def count_cache_hits(checkout: Path, cache: Path, *precompiled: Path, text: str = KERNEL) -> int:
    """Run a one-kernel script in `checkout` and return its number of cache hits."""
    source = checkout / "kernels" / "double.py"
    source.parent.mkdir(parents=True, exist_ok=True)
    source.write_text(text)
    done = subprocess.run(
        [sys.executable, source, *precompiled],
        env=os.environ | {"XDG_CACHE_HOME": str(cache)},
        capture_output=True,
        text=True,
        check=True,
    )
    return int(done.stdout)


@pytest.mark.extended
def test_checkouts_share_the_kernel_cache(tmp_path: Path) -> None:
    assert count_cache_hits(tmp_path / "here", tmp_path) == 0
    assert count_cache_hits(tmp_path / "there", tmp_path) == 1
    assert count_cache_hits(tmp_path / "changed", tmp_path, text=KERNEL + "\n") == 0


@pytest.mark.extended
def test_wheel_kernels_are_not_recompiled(tmp_path: Path) -> None:
    assert count_cache_hits(tmp_path / "built", tmp_path / "build") == 0
    precompiled, own = tmp_path / "build" / "ringrift" / "numba", tmp_path / "own"
    assert count_cache_hits(tmp_path / "installed", own) == 0
    shutil.rmtree(own)
    assert count_cache_hits(tmp_path / "installed", own, precompiled) == 1
    assert not [*own.rglob("double*")]


@pytest.mark.extended
def test_damaged_wheel_kernel_is_recompiled_into_the_users_cache(tmp_path: Path) -> None:
    assert count_cache_hits(tmp_path / "built", tmp_path / "build") == 0
    wheel = tmp_path / "build" / "ringrift" / "numba"
    next(wheel.rglob("*.nbc")).write_bytes(b"")
    assert [
        count_cache_hits(tmp_path / "installed", tmp_path / "own", wheel) for _ in range(2)
    ] == [0, 1]


def test_baseline_names_include_their_version() -> None:
    assert baselines.RANDOM_NAME == "random-1"
    assert heuristic.HEURISTIC_NAME == "heuristic-1"
    assert (heuristic.TURN_NAME, heuristic.REPLY_NAME) == ("heuristic-2", "heuristic-3")


def test_no_cache_key_covers_the_pytorch_layers() -> None:
    covered = {each for key, callees in jit.KERNEL_PACKAGES.items() for each in (key, *callees)}
    assert "network" not in {folder.name for folder in covered}
