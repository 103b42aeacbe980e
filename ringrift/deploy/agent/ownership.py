"""Tell ringrift's files from the user's, which may share `data` and `install_dir`.

Files are recognized by name, because a host may have been set up by any release. An entry that no
rule matches is never deleted.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Mapping
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Union

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError


class Owned(Enum):
    """What an entry with a matching name must be."""

    FILE = auto()
    TREE = auto()  # a directory whose whole content is ringrift's
    CLAIM = auto()  # a tree with a job's process record, because its name could also be a date


Rules = Mapping[str, Union[Owned, "Rules"]]
"""Maps a regular expression for an entry's name to its type, or to the rules for its content."""

_TEMPORARY: Rules = {r"\.ringrift-[0-9a-f]{16}\.partial|\.[0-9a-f]{16}\.part": Owned.FILE}
_TLS: Rules = {
    **_TEMPORARY,
    r"(root\.pem|(node|signer)\.(key|pem)|renewal-attempt|root-location)(\.tmp)?": Owned.FILE,
}
_BLOB_FOLDERS: Rules = {
    r"[0-9a-f]{2}|incoming": {**_TEMPORARY, r"[0-9a-f]{64}(-\d+)*": Owned.FILE},
}
CREDENTIALS: Rules = {r"tls(\.pending)?": _TLS, r"token\.sha256": Owned.FILE}
"""The entries of the data directory that identify the member to its cluster."""
MARKERS: Rules = {r"identity\.json|intent": Owned.FILE}
"""The files that identify a data directory, even if its join was interrupted."""
_NODE_FILES: Rules = {
    **_TEMPORARY,
    **CREDENTIALS,
    r"lock|node\.sock|(profile|origin|format-hold|rescue-\d+\.snap)(\.tmp|\.partial)?": Owned.FILE,
    r"(identity\.json|intent)\.tmp|start\.lock": Owned.FILE,
    r"(alerts|backup|location|models|remote|restore|seeds|stranded)\.json(\.tmp)?": Owned.FILE,
    r"format-\d+\.snap|self-restart|join-addresses\.json|former-profile(\.tmp)?": Owned.FILE,
    r"((history|imports)\.sqlite|history\.damaged-\d+)(-wal|-shm|-journal)?": Owned.FILE,
    r"(node\.jsonl|sentinel\.jsonl|up\.log)(\.\d+)?": Owned.FILE,
    r"log(\.(draft|damaged|[0-9a-f]{32})(\.\d+)?)?|incomplete-log-\d+": {
        r"(vote|\d{20}\.(log|snap))(\.tmp)?": Owned.FILE,
    },
    "blobs": {**_BLOB_FOLDERS, r"replaced-\d+": _BLOB_FOLDERS},
    "work": {
        r"\d+-\d+": Owned.CLAIM,
        "check": {r"ringrift-\w+": Owned.TREE},
        "kept": {r"[a-z0-9]+_[234]p|recent-games": Owned.TREE},
        **_TEMPORARY,
        r"suspect|failed-check\.json|(template|gpu-[0-9a-f]{8})\.sock": Owned.FILE,
    },
    "reserve": {**_TEMPORARY, r"\d+\.reserve": Owned.FILE},
    "job-logs": {r"\d+\.(jsonl(\.1)?|failed)": Owned.FILE},
    "cache": {"ringrift": Owned.TREE},
}
DATA: Rules = {**_NODE_FILES, r"replaced-\d+": {**_NODE_FILES, **MARKERS}}
"""Everything that a node writes to its data directory, except `MARKERS`."""

_RELEASE_NAME = r"\d[^+]*\+[0-9a-z.]+-[0-9a-f]{6}"
RELEASES: Rules = {rf"{_RELEASE_NAME}(\.replaced)?": Owned.TREE}
SNAPSHOTS: Rules = {r"\d{8}T\d{6}Z\.snap(\.partial)?": Owned.FILE}

_ENVIRONMENT_ENTRIES = {".gitignore", "bin", "include", "lib", "lib64", "pyvenv.cfg", "share"}
_TOOL_PACKAGES = {"pip", "pkg_resources", "setuptools", "uv"}


def list_owned(directory: Path, rules: Rules) -> list[Path]:
    """Return the entries of a directory that match a rule, sorted by name."""
    return [path for path in list_entries(directory) if _find_rule(path, rules) is not None]


def delete_owned(directory: Path, rules: Rules) -> None:
    """Delete the entries that match a rule, and then the directory if it is empty."""
    for path in list_entries(directory):
        rule = _find_rule(path, rules)
        if rule is Owned.FILE:
            path.unlink(missing_ok=True)
        elif rule is Owned.TREE:
            shutil.rmtree(path)
        elif isinstance(rule, Mapping):
            delete_owned(path, rule)
    delete_if_empty(directory)


def delete_if_empty(directory: Path) -> None:
    """Delete a directory unless it has entries, or is a link or a mount point."""
    with suppress(OSError):
        directory.rmdir()


def list_entries(directory: Path) -> list[Path]:
    """Return a directory's sorted entries, or none if it is missing."""
    return sorted(directory.iterdir()) if directory.is_dir() else []


def is_tools_environment(directory: Path) -> bool:
    """Return whether a directory is a virtual environment that holds nothing but pip and uv."""
    names = {path.name for path in list_entries(directory)}
    if directory.is_symlink() or "pyvenv.cfg" not in names or names - _ENVIRONMENT_ENTRIES:
        return False
    packages = directory.glob("lib/python*/site-packages/*.dist-info")
    return all(path.name.partition("-")[0] in _TOOL_PACKAGES for path in packages)


def is_deployed(layout: Layout) -> bool:
    """Return whether `install_dir` holds a deployment, which then owns `layout.list_files()`."""
    # The link identifies a deployment whose releases were deleted manually.
    linked = layout.linked_release(layout.current) or ""
    return bool(list_owned(layout.releases, RELEASES) or re.fullmatch(_RELEASE_NAME, linked))


def require_free_names(layout: Layout) -> None:
    """Raise `AgentError` if a first deployment would overwrite an entry of `install_dir`."""
    if is_deployed(layout):
        return
    for path in (*layout.list_files(), layout.replaced):
        if path.exists() or path.is_symlink():
            raise build_conflict_error(path)


def build_conflict_error(path: Path) -> AgentError:
    """Build the error for an entry of `install_dir` whose name a deployment needs."""
    return AgentError(
        f"{path} was not created by ringrift; move it away, or choose another `install_dir`"
    )


def _find_rule(path: Path, rules: Rules) -> Owned | Rules | None:
    rule = next((rules[pattern] for pattern in rules if re.fullmatch(pattern, path.name)), None)
    if rule is Owned.CLAIM:
        rule = Owned.TREE if (path / "child.json").exists() else None
    if rule is None or (rule is Owned.TREE and path.is_symlink()):
        return None
    expects_directory = rule is not Owned.FILE
    return rule if path.is_dir() == expects_directory else None
