"""Compare `workload` on this x86-64 host and on emulated ARM. Run it with `make test-arm`.

Compiling under emulation is very slow, so the host cross-compiles the kernels into the emulated
cache. Each step has its own process, because Numba selects its target when it is imported.
"""

import argparse
import gc
import importlib
import os
import pickle
import platform
import subprocess
import sys
from pathlib import Path
from typing import Any

import llvmlite.binding as llvm

from tests.arm.comparison import MAX_DIFFERENCE, measure_difference


def describe_target(directory: Path) -> None:
    """Detect the emulated CPU."""
    assert platform.machine() == "aarch64"
    target = llvm.get_process_triple(), llvm.get_host_cpu_name(), llvm.get_host_cpu_features()
    _save(directory / "target", target)


def record_results(directory: Path) -> None:
    """Run the workload on x86-64."""
    from numba.core.dispatcher import Dispatcher

    from tests.arm.workload import compute_results

    _save(directory / "results", dict(compute_results()))
    kernels = [each for each in gc.get_objects() if issubclass(type(each), Dispatcher)]
    signatures = [
        (kernel.py_func.__module__, kernel.py_func.__name__, signature)
        for kernel in kernels
        for signature in kernel.signatures
        if _is_module_kernel(kernel)
    ]
    _save(directory / "signatures", signatures)


def _is_module_kernel(dispatcher: Any) -> bool:
    """Exclude the dispatchers that Numba creates for helper functions when the cache is cold."""
    function = dispatcher.py_func
    if not function.__module__.startswith("ringrift."):
        return False
    return getattr(sys.modules[function.__module__], function.__name__, None) is dispatcher


def cross_compile(directory: Path) -> None:
    """Compile its kernels for ARM."""
    triple, cpu, features = _load(directory / "target")
    llvm.initialize_all_targets()
    llvm.initialize_all_asmprinters()
    llvm.get_process_triple = llvm.get_default_triple = lambda: triple
    llvm.get_host_cpu_name = lambda: cpu
    llvm.get_host_cpu_features = lambda: features
    for module, name, signature in _load(directory / "signatures"):
        getattr(importlib.import_module(module), name).compile(signature)


def compare_results(directory: Path) -> None:
    """Run the workload on ARM, and print the relative differences."""
    from tests.arm.workload import compute_results

    expected = _load(directory / "results")
    differences: dict[str, float] = {}
    for name, actual in compute_results():
        differences[name] = measure_difference(expected[name], actual)
        print(f"  {name}: {differences[name]:.2g}", flush=True)
    if failed := [name for name in expected if differences[name] > MAX_DIFFERENCE]:
        sys.exit(f"ARM differs from x86-64 in: {', '.join(failed)}")
    print(f"All {len(expected)} results agree.")


STEPS = {
    step.__name__: step
    for step in (describe_target, record_results, cross_compile, compare_results)
}
EMULATED_STEPS = (describe_target, compare_results)


def run_steps(directory: Path) -> None:
    """Run every step with warnings as errors, and exit after the first failure."""
    for name, step in STEPS.items():
        print(step.__doc__, flush=True)
        python = directory / "python" if step in EMULATED_STEPS else sys.executable
        env = os.environ | {"OMP_NUM_THREADS": "1", "CUDA_VISIBLE_DEVICES": ""}
        if step is not record_results:
            env["NUMBA_CACHE_DIR"] = str(directory / "kernels")
        command = [python, "-W", "error", "-m", "tests.arm", directory, "--step", name]
        if code := subprocess.run(command, env=env, check=False).returncode:
            sys.exit(f"The step {name} failed with exit code {code}.")


def _save(path: Path, value: object) -> None:
    path.write_bytes(pickle.dumps(value))


def _load(path: Path) -> Any:
    return pickle.loads(path.read_bytes())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="the directory that install.sh created")
    parser.add_argument("--step", choices=STEPS, help="run one step in this process")
    options = parser.parse_args()
    if not (options.directory / "python").exists():
        parser.error(f"{options.directory} has no emulated Python; run `make test-arm`")
    STEPS.get(options.step, run_steps)(options.directory.absolute())


if __name__ == "__main__":
    main()
