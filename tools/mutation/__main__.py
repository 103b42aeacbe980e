"""Test a random sample of mutants. A repeated command resumes from build/mutation."""

import argparse
import subprocess
import sys
from pathlib import Path

import pytest

from tools.mutation.mutants import generate_mutants, sample_mutants
from tools.mutation.runner import MutationRunner
from tools.mutation.sandbox import run_confined
from tools.mutation.scope import OUTPUT, list_modules, list_tests

PYTEST_OPTIONS = (
    "-qq",
    "--tb=native",
    "--ignore-glob=*_process.py",  # Mutants exist only in the memory of the test process.
    "-Wignore::pytest.PytestAssertRewriteWarning",
)


def main() -> int:
    parser = argparse.ArgumentParser(
        "make mutate", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--seed", type=int, default=0, help="random seed")
    parser.add_argument("--count", type=int, default=200, help="sample size")
    parser.add_argument("--only", default="", help="sample modules whose path contains this text")
    parser.add_argument("--budget", type=float, default=20, help="seconds of tests per mutant")
    parser.add_argument("--retry", action="store_true", help="test the survivors again")
    parser.add_argument("--confined", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    modules = list_modules()
    selected = [path for path in modules if options.only in path]
    if not selected:
        parser.error(f"No module in tools/mutation/scope.py matches {options.only!r}.")
    if not options.confined:
        return run_confined([sys.executable, "-m", "tools.mutation", "--confined", *sys.argv[1:]])

    # Otherwise the first test that needs kernels would exceed its time limit.
    subprocess.run([sys.executable, "-m", "ringrift.train.runner.precompile"], check=True)
    mutants = [each for path in selected for each in generate_mutants(path, Path(path).read_text())]
    sample = sample_mutants(mutants, options.seed, options.count)
    print(f"Testing {len(sample)} of {len(mutants)} mutants", flush=True)
    results = OUTPUT / f"seed-{options.seed}.json"
    runner = MutationRunner(modules, sample, results, options.budget, options.retry)
    return pytest.main([*PYTEST_OPTIONS, *list_tests()], [runner])


if __name__ == "__main__":
    sys.exit(main())
