"""Read the memory pressure of macOS.

psutil counts compressed memory and cached files as used, so a healthy Mac is often 80% full.
"""

import sys
from functools import cache
from typing import Final

import structlog

from ringrift.base.subprocesses import RunError, run_command
from ringrift.node.health.resilience import Tier

COMMAND: Final = ("/usr/sbin/sysctl", "-n", "kern.memorystatus_vm_pressure_level")
COMMAND_TIMEOUT_S: Final = 5.0
_MAX_TIERS: Final[dict[str, Tier]] = {"1": "NORMAL", "2": "WARNING", "4": "EMERGENCY"}
"""The kernel's levels are normal, warning and critical."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("host")


def detect_max_memory_tier(platform: str = sys.platform) -> Tier:
    """Return the highest tier that the kernel confirms. Other systems confirm every tier."""
    return read_kernel_tier(platform) or "EMERGENCY"


def read_kernel_tier(platform: str = sys.platform) -> Tier | None:
    """Return the tier that matches the kernel's pressure level, or None if there is none."""
    if platform != "darwin":
        return None
    try:
        level = run_command(COMMAND, timeout_s=COMMAND_TIMEOUT_S).stdout.strip()
    except RunError as error:
        level = str(error)
    if level not in _MAX_TIERS:
        _warn_once(level)
    return _MAX_TIERS.get(level)


@cache
def _warn_once(output: str) -> None:
    log.warning("cannot read the memory pressure; using only node.memory_tiers", output=output)
