"""The events that an operator should see without asking: decisions and faults."""

from typing import Final

from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Span

_FAULT: Final = Span("▲", theme.BAD)
_WARNING: Final = Span("△", theme.WARN)
_RECOVERY: Final = Span("↺", theme.GOOD)
_DECISION: Final = Span("◇", theme.STRONG)

NOTABLE_EVENTS: Final = {
    "MODEL_PROMOTED": Span("★", theme.CHAMPION),
    "PROMOTION_REJECTED": Span("✗", theme.DIM),
    "PROBLEM_ENDED": _RECOVERY,
    **dict.fromkeys(
        ("PROBLEM_BEGAN", "WORK_FAILED", "GAMES_LOST", "CHAMPION_LOST", "NODE_QUARANTINED"), _FAULT
    ),
    **dict.fromkeys(
        (
            "CHAMPION_ROLLED_BACK",
            "TRAINING_ROLLED_BACK",
            "MEMBER_EXPIRED",
            "CIRCUIT_OPENED",
            "CIRCUIT_TIER_CHANGED",
            "JOB_SHED",
            "AUDIT_FAILED",
            "PANEL_ABANDONED",
            "PANEL_FELL_BACK",
        ),
        _WARNING,
    ),
    **dict.fromkeys(
        (
            "CONFIG_MODE_CHANGED",
            "GAMES_DROPPED",
            "GAMES_IMPORTED",
            "GAMES_UNDROPPED",
            "LEADER_ELECTED",
            "MEMBER_ADMITTED",
            "MEMBER_LEFT",
            "MEMBER_REVOKED",
            "MEMBER_ROLE_CHANGED",
            "MODEL_IMPORTED",
            "MODEL_TRANSFERRED",
            "NODE_MODE_CHANGED",
            "NODE_RELEASED",
            "NODE_STARTED",
            "SETTINGS_CHANGED",
            "TIMING_CHANGED",
            "VOTERS_CHANGED",
        ),
        _DECISION,
    ),
}
"""The symbol of each notable event, by event name."""

FAULT_EVENTS: Final = frozenset(
    {name for name, symbol in NOTABLE_EVENTS.items() if symbol in (_FAULT, _WARNING)}
    | {"LOOP_FAILED", "EVENT_LOOP_BLOCKED"}
)
