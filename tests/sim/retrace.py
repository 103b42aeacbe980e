"""Regenerate the traces in scenario scripts: `python -m tests.sim.retrace [NAME…]`.

Review every difference before committing it, because the traces specify Raft's behavior.
"""

import sys
from pathlib import Path

from tests.support.sim.script import retrace

SCRIPTS = Path(__file__).parent / "scripts"


def main(names: list[str]) -> None:
    for path in sorted(SCRIPTS.glob("*.txt")):
        if not names or path.stem in names:
            path.write_text(retrace(path.read_text()))


if __name__ == "__main__":
    main(sys.argv[1:])
