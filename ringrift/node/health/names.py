"""Name members and kinds of work in health reports."""

from collections import Counter
from collections.abc import Iterable

from ringrift.cluster.state.state import ClusterState
from ringrift.wire.work_kinds import Kind


def member_names(state: ClusterState) -> dict[str, str]:
    """Map each member ID to a name that commands accept: its name if unique, or else its ID."""
    rows = state.members.rows.values()
    counts = Counter(row.name for row in rows)
    return {row.id: row.name if counts[row.name] == 1 else row.id for row in rows}


def join_names(names: Iterable[str]) -> str:
    """Format one or more names as "a, b and c"."""
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


def format_work_kind(kind: Kind) -> str:
    """Spell a kind of work as in prose."""
    return "self-play" if kind == "selfplay" else kind
