"""Measure CLI startup time and the import times of its dependencies.

    python -m benchmarks.startup

Prints the median and maximum over fresh processes. The target for `ringrift --help` is 0.25 s.
"""

import statistics
import subprocess
import sys
import time

ROUNDS = 11
MAIN = "import sys; sys.argv[1:] = {arguments}; from ringrift.cli.main import main; main()"
CASES = {
    "empty script": "pass",
    "import argparse": "import argparse",
    "import cyclopts": "import cyclopts",
    "ringrift --help": MAIN.format(arguments=["--help"]),
    "ringrift up --help": MAIN.format(arguments=["up", "--help"]),
    "ringrift status (no node)": MAIN.format(arguments=["status", "--data", "/nonexistent"]),
    "import textual.app": "import textual.app",
    "import ringrift.tui.app": "import ringrift.tui.app",
    "import numba": "import numba",
    "import torch": "import torch",
}


def time_script(script: str) -> float:
    """Return the wall-clock seconds to run `script` in a new interpreter."""
    started = time.perf_counter()
    subprocess.run([sys.executable, "-c", script], capture_output=True, check=False)
    return time.perf_counter() - started


def main() -> None:
    print(f"{'case':<28}{'median':>9}{'worst':>9}   seconds, {ROUNDS} processes each")
    for name, script in CASES.items():
        time_script(script)  # warm the page cache
        times = [time_script(script) for _ in range(ROUNDS)]
        print(f"{name:<28}{statistics.median(times):>9.3f}{max(times):>9.3f}")


if __name__ == "__main__":
    main()
