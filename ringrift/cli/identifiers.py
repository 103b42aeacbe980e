"""Parse identifiers in the forms in which commands and the dashboard print them."""

import re

from ringrift.cli.shared.target import fail
from ringrift.present.nodes import build_display_names
from ringrift.wire.views import StatusView

MAX_LISTED_NODES = 20


def parse_work_id(value: str) -> int:
    """Parse a work item ID such as `9` or `#9`, or exit with code 2."""
    if not re.fullmatch(r"#?0*[1-9][0-9]{0,15}", value.strip()):
        fail(f"Invalid work item ID {value!r}: expected a positive number, such as 9", 2)
    return int(value.strip().removeprefix("#"))


def parse_work_ids(values: tuple[str, ...]) -> list[int]:
    """Parse one or more work item IDs, or exit with code 2."""
    if not values:
        fail("Expected a work item ID, such as 9. An unquoted #9 starts a shell comment", 2)
    return list(map(parse_work_id, values))


def expand_display_name(status: StatusView, given: str) -> str:
    """Convert a name with an ID suffix to the member's ID. Return anything else unchanged."""
    if any(given in (each.id, each.name) for each in (*status.members, *status.nodes)):
        return given
    members = {name: member for member, name in build_display_names(status).items()}
    return members.get(given, given)


def resolve_node_id(status: StatusView, given: str) -> str:
    """Return the ID of the node with this ID, name or display name, or exit with code 2."""
    given = expand_display_name(status, given)
    matches = [node.id for node in status.nodes if node.id == given]
    matches = matches or [node.id for node in status.nodes if node.name == given]
    if not matches:
        names = build_display_names(status)
        known = ", ".join(names[node.id] for node in status.nodes[:MAX_LISTED_NODES]) or "none"
        if len(status.nodes) > MAX_LISTED_NODES:
            known += " and others; see `ringrift members`"
        fail(f"Unknown node {given!r}. Available nodes: {known}", 2)
    if len(matches) > 1:
        fail(f"Several nodes are named {given!r}. Specify an ID: {', '.join(matches)}", 2)
    return matches[0]
