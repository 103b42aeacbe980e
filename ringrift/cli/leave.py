"""`ringrift leave`: undo `ringrift join` or `ringrift init`.

ringrift leave
ringrift leave --force  # the cluster no longer exists
"""

import sys
from typing import Annotated

from ringrift.cli.shared.options import AsJson, DataDirectory, NodeProfile, Yes, flag
from ringrift.cli.shared.output import Console, json_result, print_note
from ringrift.cli.shared.submit import ask_to_continue


def leave(
    *,
    force: Annotated[bool, flag("Leave even if no voter can remove this member.")] = False,
    yes: Yes = False,
    profile: NodeProfile = None,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Remove this machine from its cluster, and stop its node.

    The cluster drains, demotes and revokes the member, and the standalone node that `join` replaced
    returns. A cluster's only node becomes standalone again. All games and models are kept.
    A service that starts the node is uninstalled.

    Refuses if the cluster would lose its quorum, its only signer, its only operator or a
    file. If interrupted, run it again.
    """
    from ringrift.ops import leave as operation

    def confirm(effect: str) -> None:
        if not yes and sys.stdin.isatty():
            print_note(effect)
            ask_to_continue()

    with json_result(as_json) as result:
        result.update(operation.leave(profile, data, confirm, Console(), force=force))
