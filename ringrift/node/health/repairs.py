"""Suggest a repair for the error of a failed job or background loop.

These errors come from libraries, the operating system and nodes of any release, so their text is
all that identifies them.
"""

import re

from ringrift.wire.views import FixStep

_REPAIRS = {
    r"(Import|ModuleNotFound|OS)Error.*torch": (
        "Reinstall PyTorch on {name}, as with `pip install --force-reinstall torch`"
    ),
    r"(Import|ModuleNotFound)Error": "Reinstall ringrift and its dependencies on {name}",
    r"No space left|disk is full": "Free disk space on {name}",
    r"Too many open files": "Raise the open-file limit on {name}, as with `ulimit -n`",
    r"Permission denied|Read-only file system": "Give {name} access to that path",
    r"killed by SIGKILL|out of (GPU )?memory|MemoryError|to free memory": (
        "Free memory on {name}, or lower its worker.slots"
    ),
    r"sent no heartbeat|job stalled": (
        "Check {name} for a hung disk, network mount or GPU driver, and reboot it if necessary"
    ),
    r"invalid (result|output|metadata)|killed by SIG(ABRT|SEGV|BUS|ILL|FPE)": (
        "Reinstall ringrift on {name}, unset any worker.command and restart it; if it recurs, "
        "test the machine's memory"
    ),
}
"""Instructions by pattern. The first match applies."""


def suggest_repair(error: str, name: str, log: tuple[str, ...]) -> FixStep:
    """Return the repair for an error on the node `name`, or else the `log` command to read."""
    for pattern, text in _REPAIRS.items():
        if re.search(pattern, error):
            return FixStep(text.format(name=name))
    return FixStep("Read the full error, and fix its cause", log)
