"""Move the wall clock of selected processes."""

import subprocess
from pathlib import Path


def build_clock_variables(file: Path) -> dict[str, str]:
    """Return the variables that make a process follow `shift_clock(file, ...)`."""
    library = file.with_name("shift_clock.so")
    source = Path(__file__).with_name("shift_clock.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return {"LD_PRELOAD": str(library), "CLOCK_SHIFT_FILE": str(file)}


def shift_clock(file: Path, seconds: int) -> None:
    """Set the clocks ahead of the real time, until `file` is deleted."""
    with file.open("ab") as sparse:
        sparse.truncate(seconds)
