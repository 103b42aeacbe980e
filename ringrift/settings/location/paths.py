"""The paths in a data directory, and the default directory of each profile."""

from pathlib import Path

from ringrift.base.bounded import UnsuitableFileError
from ringrift.base.errors import UserError
from ringrift.base.paths import absolute_path, find_data_directory

DEFAULT_PROFILE = "laptop"
FORMAT_HOLD_FILE = "format-hold"
REPLACED_PREFIX = "replaced-"
"""The prefix of the directories that hold an archived node's files."""
MAX_SOCKET_PATH = 107
"""The maximum length of an AF_UNIX path on Linux in bytes, excluding the final NUL (unix(7))."""


class PathError(UserError, ValueError):
    """The data directory cannot be used. The message includes the fix."""


class NodePaths:
    """The paths in a node's data directory."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self.lock = data / "lock"  # locked with flock while the node runs
        self.start_hold = data / "start.lock"  # locked while `init` or `join` restarts the node
        self.identity = data / "identity.json"  # node ID, cluster ID and boot counter
        self.profile = data / "profile"  # the name or path of the most recently used profile
        self.former_profile = data / "former-profile"  # the profile before the last change
        self.intent = data / "intent"  # names a setup command that has not finished
        self.origin = data / "origin"  # the same marker, after the operation succeeded
        self.log = data / "log"  # the Raft log and snapshots
        self.reserve = data / "reserve"  # space for the Raft log on a full disk
        self.tls = data / "tls"  # key and certificates; absent on a standalone node
        self.root_location = self.tls / "root-location"  # where `init` wrote the root key
        self.pending_tls = data / "tls.pending"  # credentials of a node that `init` is converting
        self.token_hash = data / "token.sha256"  # identifies the token that this member joined with
        self.seeds = data / "seeds.json"  # voter addresses to use until the state is available
        self.join_addresses = data / "join-addresses.json"  # where `join` reached the cluster
        self.remote = data / "remote.json"  # the addresses that an operator or viewer connects to
        self.format_hold = data / FORMAT_HOLD_FILE  # keeps the state format while it exists
        self.self_restart = data / "self-restart"  # when the node last restarted itself
        self.blobs = data / "blobs"  # shards, datasets and weights by content hash
        self.history = data / "history.sqlite"  # events and games; rebuilt from the log
        self.model_list = data / "models.json"  # a non-voter's models, for use while it is stopped
        self.work = data / "work"  # one directory for each claimed work item
        self.cache = data / "cache"  # compiled kernels, if the home directory is not writable
        self.socket = data / "node.sock"  # the local operator API
        self.logs = data / "node.jsonl"  # the rotating log file
        self.job_logs = data / "job-logs"  # the output of recent jobs


def resolve_data_directory(profile: str, given: Path | None) -> Path:
    """Return `given`, or the profile's default directory.

    Raises `PathError` if the path cannot be resolved or is too long for a Unix socket.
    """
    data = resolve_directory(profile, given)
    length = len(bytes(NodePaths(data).socket))
    if length > MAX_SOCKET_PATH:
        raise PathError(
            f"the data directory {data} is too long for a Unix socket path "
            f"({length} bytes, at most {MAX_SOCKET_PATH}); choose a shorter one with --data"
        )
    return data


def resolve_directory(profile: str, given: Path | None) -> Path:
    """Return the absolute path of the data directory without checking that it is usable.

    Raises `PathError` if the home or working directory is needed but cannot be determined.
    """
    try:
        data = given or find_data_directory(Path(profile).stem)
        return absolute_path(data)
    except FileNotFoundError as error:
        raise PathError(
            "The working directory was deleted. Change directory, or pass an absolute --data."
        ) from error
    except (RuntimeError, UnsuitableFileError) as error:
        location = f"in {given}" if given else "of this user"
        raise PathError(
            f"cannot determine the home directory {location}; specify a data directory with --data"
        ) from error
