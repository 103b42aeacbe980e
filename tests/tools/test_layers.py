"""The import contracts hold, and import-linter detects planted violations."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

pytestmark = pytest.mark.extended

LAYERS = "packages import only lower layers"
PLANTED = [
    ("engine/planted.py", "import ringrift.wire", LAYERS),
    ("train/planted.py", "import ringrift.node", LAYERS),
    ("ops/learn/planted.py", "import numba", "only the compiler package imports numba"),
    (
        "engine/kernels/planted.py",
        "import ringrift.engine.notation",
        "kernels import only modules covered by the cache digest",
    ),
    (
        "tui/dashboard/planted.py",
        "import ringrift.engine.config",
        "client and dashboard depend only on wire",
    ),
    ("ops/planted.py", "import cyclopts", "operations know nothing about the command line"),
    ("cli/shared/planted.py", "import ringrift.cli.up", "no package has an import cycle"),
    ("doctor/planted.py", "import ringrift.node.net.tls", "doctor does not import node services"),
    ("node/raft/timing.py", "import trio", "decision logic is pure"),
    ("node/net/planted.py", "import ringrift.node.node", "node is layered"),
    ("settings/planted.py", "import torch", "settings and statistics load no heavy library"),
    ("stats/planted.py", "import ringrift.cluster", "statistics know nothing about the cluster"),
    ("serve/planted.py", "import ringrift.node", "deployment, the move server and the terminal"),
    ("train/lookahead/planted.py", "import torch", "lookahead features need no PyTorch"),
    ("train/network/planted.py", "import ringrift.engine.compiler.jit", "networks are PyTorch"),
    ("registry/planted.py", "import ringrift.sim", "only the sim command imports the simulator"),
    ("cli/planted.py", "import textual", "only tui imports Textual"),
    ("node/planted.py", "import torch", "the node process imports neither torch nor numba"),
]


def lint_imports(root: Path) -> subprocess.CompletedProcess[str]:
    tool = Path(sys.executable).with_name("lint-imports")
    env = {**os.environ, "PYTHONPATH": str(root), "NO_COLOR": "1", "COLUMNS": "200"}
    return subprocess.run(
        [tool, "--no-cache"], cwd=root, env=env, capture_output=True, text=True, check=False
    )


def test_import_contracts_hold() -> None:
    done = lint_imports(ROOT)
    assert done.returncode == 0, done.stdout


def test_injected_import_violations_are_reported(tmp_path: Path) -> None:
    shutil.copytree(
        ROOT / "ringrift", tmp_path / "ringrift", ignore=shutil.ignore_patterns("__pycache__")
    )
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    for name, line, _ in PLANTED:
        (tmp_path / "ringrift" / name).write_text(line + "\n")
    done = lint_imports(tmp_path)
    assert done.returncode == 1, done.stdout
    broken = {
        line.partition(" BROKEN")[0] for line in done.stdout.splitlines() if " BROKEN" in line
    }
    for _, _, contract in PLANTED:
        assert any(name.startswith(contract) for name in broken), (contract, done.stdout)


@pytest.mark.parametrize("module", ["ringrift.cli.main", "ringrift.node.node"])
def test_module_does_not_import_heavy_packages(module: str) -> None:
    heavy = ["torch", "numba"] + (["textual", "numpy"] if "cli" in module else [])
    code = f"import sys, {module}; print([m for m in {heavy!r} if m in sys.modules])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
