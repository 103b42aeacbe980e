"""Describe the changes between two status views that an operator may be waiting for."""

from typing import Final

from ringrift.present.nodes import build_display_names
from ringrift.wire.views import StatusView

MAX_NOTICES: Final = 3


def describe_changes(before: StatusView, after: StatusView) -> list[str]:
    """Return short notices about restarts, elections, voters and node modes."""
    notices: list[str] = []
    names = build_display_names(after)
    if after.leader_id is not None and (before.leader_id, before.term) != (
        after.leader_id,
        after.term,
    ):
        notices.append(f"{names.get(after.leader_id)} is the leader in term {after.term}.")
    if set(after.voters) != set(before.voters):
        voters = ", ".join(sorted(names.get(voter, voter) for voter in after.voters))
        notices.append(f"The voters are now {voters}.")
    previous = {node.id: node for node in before.nodes}
    for node in after.nodes:
        old = previous.get(node.id)
        if old is None:
            continue
        if node.mode == "drained" and old.mode != "drained":
            notices.append(f"{names[node.id]} is drained.")
        if node.age_s is not None and old.age_s is not None and node.age_s + 1 < old.age_s:
            notices.append(f"{names[node.id]} has restarted.")
    if len(notices) > MAX_NOTICES:
        notices[MAX_NOTICES - 1 :] = [f"{len(notices) - MAX_NOTICES + 1} more nodes changed."]
    return notices
