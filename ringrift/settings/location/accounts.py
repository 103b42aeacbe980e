"""Keep one account from changing another account's node, or from overlooking it under sudo."""

import os
import pwd
import shlex
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringrift.settings.location.paths import NodePaths, PathError


class Account(NamedTuple):
    """A user of this machine."""

    name: str
    home: Path


def find_sudo_account() -> Account | None:
    """Return the account that ran sudo to become root, if any."""
    name = os.environ.get("SUDO_USER", "root")
    if os.geteuid() == 0 and name != "root":
        with suppress(KeyError):
            return Account(name, Path(pwd.getpwnam(name).pw_dir))
    return None


def require_owner(data: Path) -> None:
    """Raise `PathError` if files that this process writes in `data` would have the wrong owner.

    The node's files decide, because a container's volume often belongs to another user ID than the
    node in it. Without them, only the home of the account that ran sudo is protected.
    """
    paths = NodePaths(data)
    sudo = find_sudo_account()
    is_closed = os.access(data, os.F_OK) and not os.access(data, os.X_OK)
    files = (data,) if is_closed else (paths.identity, paths.tls, paths.log)
    if evidence := next(filter(os.path.exists, files), None):
        if (owner := _find_other_owner(evidence, data)) is not None:
            is_sudo = sudo is not None and sudo.name == owner
            chown = f"sudo chown -RH {_get_name(os.geteuid())} {shlex.quote(str(data))}"
            raise PathError(
                f"{data} belongs to the account {owner}. Run the command "
                f"{'without sudo' if is_sudo else f'as {owner}'}, or stop the node and change its "
                f"owner with `{chown}`"
            )
        return
    # Some versions of sudo keep HOME. A service account's home may be the root directory.
    is_in_home = sudo is not None and sudo.home in data.parents[:-1] and sudo.home.exists()
    if sudo is not None and is_in_home and _find_other_owner(sudo.home, sudo.home):
        raise build_sudo_error(sudo, data)


def build_sudo_error(account: Account, data: Path) -> PathError:
    """Build the error for a command that would ignore or take over an account's directory."""
    return PathError(
        f"{data} belongs to the account {account.name}. Run the command without sudo, or choose "
        "another directory for root"
    )


def _find_other_owner(path: Path, directory: Path) -> str | None:
    """Return the owner of `path`, unless it would also own a new file in `directory`."""
    owner = path.stat().st_uid
    if owner == os.geteuid():
        return None
    # Some network and container file systems assign every file to one user ID.
    with suppress(OSError), tempfile.TemporaryFile(dir=directory) as file:
        if os.fstat(file.fileno()).st_uid == owner:
            return None
    return _get_name(owner)


def _get_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
