"""`ringrift node`: run a supervised node in the foreground.

ringrift node
ringrift node --profile h100 --join-file token
"""

import os
import sys
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.base.signals import handle_interrupts
from ringrift.cli.shared.options import AutoProfile, DataDirectory, JoinFile, PortOffset
from ringrift.cli.shared.output import Console, print_note, warn
from ringrift.ops.join_token import TokenSource
from ringrift.ops.sentinel import sentinel_command
from ringrift.ops.startup import check_start, describe_standalone
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.locate import locate_usable


def node(
    *,
    profile: AutoProfile = None,
    data: DataDirectory = None,
    port_offset: PortOffset = 0,
    join_file: JoinFile = None,
    create: Annotated[
        bool,
        Parameter(help="Create a standalone node in an unused data directory, or else exit 2."),
    ] = True,
) -> None:
    """Run a node in the foreground, without the dashboard.

    With --join-file or RINGRIFT_JOIN_TOKEN, first joins the cluster if needed, retrying while it is
    unreachable. Otherwise an empty data directory becomes a standalone node. A sentinel process
    restarts the node if it crashes or hangs. Ctrl-C or SIGTERM stops it after its jobs save their
    results.
    """
    from ringrift.node.lifecycle.notify import keep_service_alive
    from ringrift.settings.hardware import choose_default_profile
    from ringrift.settings.profile import load_settings

    token = TokenSource.take(join_file)
    directory = locate_usable(profile, data, warn)
    if profile is None:
        # The directory keeps its default name, so that other commands find it without options.
        profile, reason = choose_default_profile(NodePaths(directory))
        print(f"Profile {profile}: {reason}. Use --profile to override.")
    if data is None:
        print_note(f"Data directory: {directory}")
    if token.is_given:
        from ringrift.ops.enrollment import join_if_needed

        # Exit with code 0 on a signal, as a running node does, even as PID 1.
        with handle_interrupts(sys.exit), keep_service_alive("Waiting to join the cluster"):
            join_if_needed(directory, token, profile, Console(), is_default=data is None)
    if announcement := check_start(directory, warn, is_default=data is None):
        if not create:
            raise UserError(
                f"{directory} holds no node, and --no-create forbids creating a cluster. Mount its "
                "disk, pass --join-file, or run `ringrift init`",
                exit_code=1,  # The disk may not be mounted yet, so a service must try again.
            )
        load_settings(profile, os.environ)
        print_note(announcement)
    with handle_interrupts(sys.exit):
        if notice := describe_standalone(directory, profile, data):
            print_note(notice)
    command = sentinel_command(profile, directory, port_offset)
    sys.stdout.flush()
    os.execv(command[0], command)  # Signals must go directly to the sentinel.
