"""Modules imported by the node, or before thread limits are set, avoid PyTorch and numba."""

import subprocess
import sys

import pytest


@pytest.mark.extended
@pytest.mark.parametrize(
    "module",
    [
        "train.base.artifacts",
        "train.data.shards",
        "train.inference.serving.batching",
        "train.job",
        "stats.promotion",
        "stats.rating",
        "stats.results",
        "stats.scores",
        "stats.velocity",
    ],
)
def test_module_imports_neither_torch_nor_numba(module: str):
    code = (
        f"import sys, ringrift.{module}; "
        "print([name for name in ('torch', 'numba') if name in sys.modules])"
    )
    out = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert out.stdout.strip() == "[]"
