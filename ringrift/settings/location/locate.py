"""Select the data directory for a command or a Python client."""

import os
import shlex
from collections.abc import Callable, Sequence
from enum import Enum, auto
from pathlib import Path

from ringrift.base.paths import list_data_roots
from ringrift.settings.location.accounts import build_sudo_error, find_sudo_account, require_owner
from ringrift.settings.location.contents import (
    has_unfinished_setup,
    holds_node,
    holds_user_credentials,
    is_member,
    is_unserved,
)
from ringrift.settings.location.paths import (
    DEFAULT_PROFILE,
    NodePaths,
    PathError,
    resolve_data_directory,
    resolve_directory,
)
from ringrift.settings.location.roots import RUNS, list_default_directories, list_roots


class Need(Enum):
    """What the caller needs from the directory."""

    NODE = auto()
    """A node's files, to start, convert or repair it."""
    ACCESS = auto()
    """A node, even a stopped one, or an operator's or viewer's credentials."""
    CONNECTION = auto()
    """Like `ACCESS`, but a stopped node is of no use."""
    CREDENTIALS = auto()
    """A certificate for the node at `--url`."""


def locate(
    profile: str | None, data: Path | None, warn: Callable[[str], None], need: Need = Need.NODE
) -> Path:
    """Return the directory that `--profile` and `--data` select. It may be missing or unusable.

    The first rule that matches applies:

    1. `data`.
    2. The node in the profile's own directory, which is `laptop` without a profile.
    3. A cluster member.
    4. An operator's or viewer's credentials, unless the caller needs a node's files.
    5. A standalone node.
    6. An unfinished `init`, `join`, `leave` or `restore`.
    7. The profile's own directory, for a new node.

    If a rule matches several nodes, the only running one is selected. Without a profile, the
    machine's only running node also replaces a stopped node for `Need.CONNECTION`.
    `Need.CREDENTIALS` ignores standalone nodes, and applies rule 4 before rule 3.

    Args:
        profile: The name or path of a profile, or None if the user named none.
        data: The value of `--data`.
        warn: Receives a message that names the machine's other nodes.
        need: What the caller needs from the directory.

    Raises:
        PathError: Several directories qualify, the home directory is unknown, or only the account
            that ran sudo has a node.
    """
    default = resolve_directory(profile or DEFAULT_PROFILE, data)
    if data is not None:
        return default
    own = _remove_aliases([root / default.name for root in reversed(list_data_roots())])
    directories = _remove_aliases([*own, *list_default_directories()])
    nodes = [each for each in directories if holds_node(NodePaths(each))]
    members = [each for each in nodes if is_member(NodePaths(each))]
    running = [each for each in nodes if not is_unserved(NodePaths(each).socket)]
    users = [each for each in directories if holds_user_credentials(NodePaths(each))]
    users = [] if need is Need.NODE else _intersect(own, users)[:1] or users

    if need is Need.CREDENTIALS:
        matches = _intersect(own, members)[:1] or users or members
    else:
        own_nodes = _intersect(own, running) or _intersect(own, nodes)
        matches = own_nodes[:1] or members or users or nodes
        if not matches:
            unfinished = [each for each in directories if has_unfinished_setup(NodePaths(each))]
            matches = _intersect(own, unfinished)[:1] or unfinished
    is_replaceable = need is Need.CONNECTION and profile is None and matches != users
    preferred = running if is_replaceable else _intersect(matches, running)
    if len(preferred) == 1:
        matches = preferred
    if len(matches) > 1:
        raise PathError(
            f"This machine has several data directories. Add {_format_choices(matches)}"
        )
    if not matches:
        reject_sudo_beside_node()
        return default

    (selected,) = matches
    others = [each for each in nodes if each != selected]
    if profile is not None and selected in own:
        # The user chose this node, but may not know that it hides a membership or a namesake.
        others = _intersect(others, own if selected in members else [*own, *members])
    if others and selected in nodes and need is not Need.CREDENTIALS:
        warn(f"using the node in {selected}. For another node, add {_format_choices(others)}")
    return selected


def locate_usable(
    profile: str | None, data: Path | None, warn: Callable[[str], None], need: Need = Need.NODE
) -> Path:
    """Like `locate`, but also raise `PathError` if the caller must not use the directory.

    The path must be short enough for the node's socket, and a caller that may write files must own
    them. Any account with the permission may use a node's socket.
    """
    directory = resolve_data_directory(DEFAULT_PROFILE, locate(profile, data, warn, need))
    # Every use of credentials may renew them, unless they are read-only.
    if need is Need.NODE or (
        os.access(directory, os.W_OK)
        and (need is Need.CREDENTIALS or holds_user_credentials(NodePaths(directory)))
    ):
        require_owner(directory)
    return directory


def locate_run(config: str, out: Path | None, warn: Callable[[str], None]) -> Path:
    """Return the directory of a run of `ringrift learn`, by the rules for a node.

    Raises:
        PathError: The home directory is unknown, or the run belongs to another account.
    """
    if out is None:
        name = Path(RUNS, config)
        try:
            found = _remove_aliases(
                [root / name for root in list_roots() if os.access(root / name, os.F_OK)]
            )
            default = list_data_roots()[-1] / name
        except RuntimeError as error:
            raise PathError(
                "Cannot determine the home directory. Specify a directory with --out"
            ) from error
        if not found and (account := find_sudo_account()) is not None:
            for root in list_roots(account.home):
                if (root / name).exists():
                    raise build_sudo_error(account, root / name)
        out, *others = found or [default]
        if others:
            warn(f"using the run in {out}. For another run, add {_format_choices(others, '--out')}")
    # Job processes have their own working directory.
    directory = out.absolute()
    require_owner(directory)
    return directory


def list_other_directories(data: Path) -> list[NodePaths]:
    """List the default directories except `data`."""
    return [NodePaths(each) for each in _remove_aliases([data, *list_default_directories()])[1:]]


def reject_sudo_beside_node() -> None:
    """Raise `PathError` if the account that ran sudo has a node or credentials."""
    if (account := find_sudo_account()) is not None:
        for paths in map(NodePaths, list_default_directories(account.home)):
            if holds_node(paths) or holds_user_credentials(paths):
                raise build_sudo_error(account, paths.data)


def _remove_aliases(directories: Sequence[Path]) -> list[Path]:
    """Keep the first of the paths that lead to the same directory."""
    distinct: dict[str, Path] = {}
    for directory in directories:
        distinct.setdefault(os.path.realpath(directory), directory)
    return list(distinct.values())


def _intersect(ordered: Sequence[Path], allowed: Sequence[Path]) -> list[Path]:
    return [each for each in ordered if each in allowed]


def _format_choices(directories: Sequence[Path], option: str = "--data") -> str:
    return " or ".join(f"`{option} {shlex.quote(str(each))}`" for each in directories)
