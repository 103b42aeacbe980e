"""`ringrift stop`: stop the node on this machine.

ringrift stop
ringrift stop --data /srv/ringrift --timeout 5m --yes
"""

from functools import partial
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, Yes, parse_duration
from ringrift.cli.shared.output import Console, print_json, warn
from ringrift.cli.shared.submit import confirm_stop
from ringrift.cli.shared.target import LOCAL_NODE, Target
from ringrift.registry.connection.addresses import is_user_directory
from ringrift.settings.location.locate import Need, locate_usable


def stop(
    # `restart` and `drain` take a node name, so explain why this command does not.
    node: Annotated[str | None, Parameter(help="Not supported.", show=False)] = None,
    /,
    *,
    timeout: Annotated[
        str, Parameter(help="Exit with code 1 if the node has not stopped in this time.")
    ] = "2m",
    yes: Yes = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Stop the node on this machine.

    Running jobs save their results, and the sentinel exits instead of restarting the node. A node
    that is already stopped is not an error.

    Exits 1 if the node has files that the rest of its cluster lacks. Keep its disk in that case.
    """
    from ringrift.ops.node_processes import require_no_stranded_files, stop_node

    timeout_s = parse_duration(timeout, "--timeout", minimum="1s", maximum="1d")
    directory = locate_usable(target.profile, target.data, warn, Need.ACCESS)
    if node is not None or target.url is not None or is_user_directory(directory):
        raise UserError(
            "`ringrift stop` stops only a local node. Run it on the node's machine without a name "
            "or --url, or stop a remote node's jobs with `ringrift drain NODE`"
        )
    confirm = partial(confirm_stop, directory, yes=yes)
    was_running = stop_node(directory, timeout_s, confirm, Console())
    if as_json:
        print_json({"data": str(directory), "was_running": was_running})
    else:
        print("Stopped." if was_running else f"No node is running in {directory}.")
    require_no_stranded_files(directory)
