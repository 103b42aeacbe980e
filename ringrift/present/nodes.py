"""Name nodes and describe their state."""

from collections import Counter

from ringrift.wire.views import StatusView


def build_display_names(status: StatusView) -> dict[str, str]:
    """Map member IDs to names. Members that share a name also get the end of their ID."""
    given = {node.id: node.name for node in status.nodes}
    given |= {member.id: member.name for member in status.members}
    uses = Counter(given.values())
    names = {
        member: name if uses[name] == 1 else f"{name}-{member.rpartition('-')[2]}"
        for member, name in given.items()
    }
    uses = Counter(names.values())
    return {member: name if uses[name] == 1 else member for member, name in names.items()}
