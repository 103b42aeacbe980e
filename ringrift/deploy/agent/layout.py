"""A host's configuration and the paths that follow from it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ringrift.deploy.agent.system import AgentError, read_arguments, read_json, read_text

DEFAULT_DATA_PARENT = "~/.local/share/ringrift"


class Layout:
    """The files of one host, given its entry in the inventory."""

    def __init__(self, config: dict[str, Any]) -> None:
        self.name: str = config["name"]
        self.scope: str = config["service"]
        self.port_offset: int = config["port_offset"]
        self.env: dict[str, str] = config["env"]
        self.install_env: dict[str, str] = config["install_env"]
        self.profile: str | None = config["profile"] and str(Path(config["profile"]).expanduser())

        self.root = Path(config["install_dir"]).expanduser()
        self.releases = self.root / "releases"  # one virtual environment for each release
        self.current = self.root / "current"  # a link to the release that the service starts
        self.previous = self.root / "previous"  # a link to the release before the last upgrade
        self.finalized = self.root / "finalized"  # a link to the first or last finalized release
        self.rebuilt = self.root / "rebuilt"  # a release being built with another PyTorch
        self.replaced = self.root / "replaced"  # its predecessor, until a restart is confirmed
        self.canary = self.root / "ringrift-canary"  # the test jobs of version 0.3.0
        self.tools = self.root / "tools"  # uv, if the host has none
        self.snapshots = self.root / "snapshots"
        self.lock = self.root / "lock"
        self.lock_holder = self.root / "ringrift-lock-holder.json"  # the last command with the lock
        self.env_file = self.root / "node.env"
        self.applied = self.root / "service.json"  # the options of the installed service
        self.trial = self.root / "trial.json"  # how to undo a switch that is not yet confirmed
        self.last_switch = self.root / "ringrift-last-switch.json"  # the last confirmed trial
        self.rejected = self.root / "rejected"  # the last change that failed on a working node
        self.start_script = self.root / "start"  # runs the node on a host without systemd
        self.stopped = self.root / "stopped"  # marks that such a node was stopped on request
        self.stale = self.root / "restart-needed"  # the invocation that has outdated settings
        self.root_key = self.root / "root-key.pem"  # until the operator's machine has saved it
        self.executable = self.current / "bin" / "ringrift"
        self.shortcut = Path.home() / ".local" / "bin" / "ringrift"

        data = config["data"] or read_json(self.applied).get("data")
        self.data = Path(data).expanduser() if data else _find_data_directory()
        self.format_hold = self.data / "format-hold"
        self.output = self.data / "up.log"  # the sentinel rotates this file

    def list_files(self) -> list[Path]:
        """Return the files and links that a deployment may write in `root`."""
        return [
            self.current,
            self.previous,
            self.finalized,
            self.env_file,
            self.applied,
            self.trial,
            self.last_switch,
            self.rejected,
            self.start_script,
            self.stopped,
            self.stale,
            self.root_key,
        ]

    def read_last_profile(self) -> str:
        """Return the profile that the node last used, or the default profile."""
        return (read_text(self.data / "profile") or "laptop").strip()

    def find_release_of(self, pid: int) -> str | None:
        """Return the release that a process runs, or None if it runs other code."""
        for argument in read_arguments(pid)[:1]:
            environment = Path(argument).parent.parent
            if environment.parent.resolve() == self.releases.resolve():
                return environment.name
        return None

    def linked_release(self, link: Path) -> str | None:
        """Return the name of the release that `link` points to, if any."""
        return link.readlink().name if link.is_symlink() else None


def is_member(data: Path) -> bool:
    """Return whether a data directory holds a cluster member, and not a standalone node."""
    return (data / "identity.json").exists() and (data / "tls" / "node.pem").exists()


def _find_data_directory() -> Path:
    """Return the directory of this user's existing member, or the default for a new member."""
    parent = Path(DEFAULT_DATA_PARENT).expanduser()
    members = sorted(filter(is_member, parent.glob("*")))
    if len(members) > 1:
        found = ", ".join(map(str, members))
        raise AgentError(f"found several members ({found}); choose one with the field `data`")
    return members[0] if members else parent / "node"
