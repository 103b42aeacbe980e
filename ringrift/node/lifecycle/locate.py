"""Find this machine's data directory when `--data` is not given.

Each profile has a default directory, but membership belongs to the machine: a profile without a
node of its own uses the directory that `init`, `join` or `restore` set up.
"""

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringrift.base.paths import list_data_roots
from ringrift.node.runtime.directory import NodePaths, PathError, resolve_directory


class Location(NamedTuple):
    """A resolved data directory.

    If `data` holds a standalone node, `hidden` lists the cluster member directories that it
    takes precedence over.
    """

    data: Path
    hidden: tuple[Path, ...] = ()


def locate(profile: str, given: Path | None, *, remote: bool = False) -> Location:
    """Resolve `--profile` and `--data` to a data directory, which need not exist.

    Args:
        profile: The name or path of a profile.
        given: The value of `--data`, which always takes precedence.
        remote: Look for credentials to use with `--url`, preferring an operator's or viewer's.

    Raises:
        PathError: Several directories qualify, or the home directory is unknown.
    """
    own = NodePaths(resolve_directory(profile, given))
    others = [] if given is not None else list_sibling_directories(own.data)
    if not others or is_member(own):
        return Location(own.data)
    candidates = [other.data for other in others if is_member(other)]
    if remote:
        if holds_user_credentials(own):
            return Location(own.data)
        candidates = [other.data for other in others if holds_user_credentials(other)] or candidates
    elif _any_exists(own.identity, own.history) and not holds_user_credentials(own):
        return Location(own.data, tuple(candidates))
    if len(candidates) > 1:
        choices = " or ".join(f"`--data {shlex.quote(str(data))}`" for data in candidates)
        raise PathError(f"This machine has several cluster memberships. Choose one with {choices}")
    return Location(candidates[0] if candidates else own.data)


def list_sibling_directories(data: Path) -> list[NodePaths]:
    """List the default directories of all other profiles, counting symlinked ones once."""
    roots: list[Path] = []
    with suppress(RuntimeError):  # Without a home directory, `data` was given explicitly.
        roots = list_data_roots()
    entries: list[Path] = []
    for root in roots if data.parent in roots else [data.parent]:
        with suppress(OSError):  # An unusable directory is reported when it is opened.
            entries += sorted(root.iterdir())
    distinct = {os.path.realpath(entry): entry for entry in filter(os.path.isdir, entries)}
    distinct.pop(os.path.realpath(data), None)
    return [NodePaths(entry) for entry in distinct.values()]


def holds_user_credentials(paths: NodePaths) -> bool:
    """Return whether the directory belongs to an operator or viewer instead of a node."""
    if _any_exists(paths.history) or not _any_exists(paths.tls / "node.pem"):
        return False
    from ringrift.wire import certificates  # slow to import, and most commands do not need it

    try:
        chain = certificates.read_certificates((paths.tls / "node.pem").read_bytes())
    except (OSError, certificates.CertificateError):
        return False
    return not certificates.is_node_certificate(chain[0])


def is_member(paths: NodePaths) -> bool:
    """Return whether `init`, `join` or `restore` set up a node here, even if it is now damaged."""
    traces = (paths.origin, paths.seeds, paths.tls / "node.pem")
    return _any_exists(*traces) and not holds_user_credentials(paths)


def holds_standalone_node(paths: NodePaths) -> bool:
    """Return whether a node was created here without `init`, `join` or `restore`."""
    return _any_exists(paths.identity) and not (is_member(paths) or holds_user_credentials(paths))


def list_running_alternatives(data: Path) -> list[Path]:
    """Return the other default directories that have a node's socket, unless `data` has one."""
    if _any_exists(NodePaths(data).socket):
        return []
    return [other.data for other in list_sibling_directories(data) if _any_exists(other.socket)]


def _any_exists(*paths: Path) -> bool:
    return any(map(os.path.exists, paths))  # unlike Path.exists, tolerates unreadable directories
