"""Check whether starting a node would resume it or create a cluster."""

import os
import shlex
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.format import join_names
from ringrift.base.paths import list_data_roots
from ringrift.node.lifecycle import intent
from ringrift.node.runtime.startup_errors import is_temporary
from ringrift.registry.connection import Warn, format_target_options
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.contents import holds_standalone_node
from ringrift.settings.location.locate import list_other_directories
from ringrift.settings.location.roots import list_roots
from ringrift.wire.join import PREFIX, TOKEN_VARIABLE

STARTUP_SEARCH_S = 5.0
"""The longest time by which the search for clusters delays a standalone server's start."""


def check_start(directory: Path, warn: Warn, *, is_default: bool) -> str | None:
    """Raise `UserError` if starting the node would create a cluster unintentionally.

    Args:
        directory: The data directory.
        warn: Receives a message about an unfinished join or restore, or a missing disk.
        is_default: Whether `--data` was omitted. If so, also check the directories of other
            profiles.

    Returns:
        The announcement to print if the node will create a cluster.
    """
    paths = NodePaths(directory)
    with explain_setup_errors():
        if os.path.lexists(paths.identity):
            if operation := intent.pending(paths):
                warn(
                    f"the last {operation} in {directory} did not finish; starting the existing "
                    f"node. To dismiss this warning, run `rm {shlex.quote(str(paths.intent))}`"
                )
            return None
        from ringrift.node.lifecycle.creation_guard import check_identity

        check_identity(paths, restarted=False)
        for other in list_other_directories(directory) if is_default else ():
            intent.require_none_pending(other)
        for root in list_roots() if is_default else ():
            if root not in list_data_roots() and not os.path.lexists(root):
                warn(f"{root} held a node, but is missing. If its disk is not mounted, stop now.")
    for name, value in os.environ.items():
        if name.startswith("RINGRIFT_") and "TOKEN" in name and PREFIX in value:
            raise UserError(
                f"{name} holds a join token. Rename it to {TOKEN_VARIABLE}, or unset it"
            )
    return f"Creating a new cluster in {directory}, with this node as its only member."


def describe_standalone(directory: Path, profile: str, data: Path | None) -> str | None:
    """Return the notice for a server that starts alone, with the clusters that it can see."""
    from ringrift.settings.profile import load_settings

    paths = NodePaths(directory)
    if os.path.lexists(paths.identity) and not holds_standalone_node(paths):
        return None
    settings = load_settings(profile, os.environ)
    if settings.pipeline.initial_configs != "all":  # A laptop is expected to be alone.
        return None
    from ringrift.ops.cluster_search import format_cluster, search_clusters

    options = format_target_options(None, data)
    clusters = search_clusters(settings, timeout_s=STARTUP_SEARCH_S).list_clusters()
    alone = "This node is standalone: it runs alone, and accepts no connections from the network."
    if clusters:
        names = join_names([format_cluster(*each) for each in clusters])
        return f"{alone}\nFound {names}. To join, run `ringrift join{options}` in another terminal."
    return (
        f"{alone}\nFound no cluster. To form one, keep the nodes running, run "
        f"`ringrift init{options}` on one machine, and then `ringrift join` on the others."
    )


@contextmanager
def explain_setup_errors() -> Generator[None]:
    """Raise a `UserError` for an unusable data directory or credentials."""
    try:
        yield
    except BrokenPipeError, UserError:
        raise
    except OSError as error:
        path = error.filename or "The data directory"
        raise UserError(
            f"{path} cannot be used: {error.strerror}", 1 if is_temporary(error) else 2
        ) from error
    except Exception as error:
        # Imported on failure only, to keep a normal start fast.
        from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS

        if not isinstance(error, STARTUP_ERRORS):
            raise
        raise UserError(str(error)) from error
