"""Generate the synchronous client from the asynchronous one.

    python -m tools.generate_client [--check]

With `--check`, exit with status 1 if the file is out of date, instead of rewriting it.
"""

import re
import sys
from pathlib import Path
from typing import Final

from ringrift.base.subprocesses import run_command

ROOT: Final = Path(__file__).parents[1]
SOURCE: Final = ROOT / "ringrift/client/asynchronous.py"
TARGET: Final = ROOT / "ringrift/client/synchronous.py"
HEADER: Final = "# Generated from asynchronous.py by `make generate`. Do not edit.\n"
RUFF_TIMEOUT_S: Final = 60.0

REPLACEMENTS: Final = {
    r"The asynchronous client": "The synchronous client",
    r"An asynchronous (client for one node), for asyncio and trio": r"A synchronous \1",
    r"^.*event_loop.*\n": "",
    r"\(await (.*)\)(?=\.\w+$)": r"\1",
    r"\b(?:async|await) ": "",
    r"\bAsync(Client|Generator|Iterator)\b": r"\1",
    r"\basynccontextmanager\b": "contextmanager",
    r"\bcreate_async_transport\b": "create_transport",
    r"\brun_in_thread\b": "run_inline",
    r"\b(_*)a(close|enter|exit|iter_raw)(_*)\b": r"\1\2\3",
}
SIMPLIFICATIONS: Final = "I,SIM117,UP028"
"""Lint rules that only synchronous code can satisfy, such as the use of `yield from`."""


def generate() -> str:
    """Return the source code of the synchronous client."""
    code = SOURCE.read_text(encoding="utf-8")
    for pattern, replacement in REPLACEMENTS.items():
        code = re.sub(pattern, replacement, code, flags=re.MULTILINE)
    code = _run_ruff(code, "check", "--fix", "--unsafe-fixes", f"--select={SIMPLIFICATIONS}")
    return HEADER + _run_ruff(code, "format")


def _run_ruff(code: str, *arguments: str) -> str:
    command = [sys.executable, "-m", "ruff", *arguments, "--quiet", f"--stdin-filename={TARGET}"]
    result = run_command(command, timeout_s=RUFF_TIMEOUT_S, stdin=code, cwd=ROOT)
    if result.returncode:
        sys.exit(f"ruff {arguments[0]} failed:\n{result.stderr}")
    return result.stdout


def main() -> None:
    code = generate()
    if code == TARGET.read_text(encoding="utf-8"):
        return
    if "--check" in sys.argv[1:]:
        sys.exit(f"{TARGET} is out of date. Edit {SOURCE.name}, then run `make generate`.")
    TARGET.write_text(code, encoding="utf-8")
    print(f"Updated {TARGET}")


if __name__ == "__main__":
    main()
