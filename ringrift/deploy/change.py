"""The changes that a rollout can make to a host."""

from dataclasses import dataclass
from typing import Final

from ringrift.deploy.release import Release


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A restart, and what it applies.

    Attributes:
        id: Identifies the change across commands. A host remembers the ID that it failed on.
        subject: What a failure is attributed to, such as `the new settings`.
        pending: The description of the change before it is made.
        running: The description while it is made.
        done: The description once it is confirmed.
        release: The installed release to switch to, or None to keep each host's release.
        configure: Whether to apply the inventory's settings.
        is_verified: Whether a node must show more than readiness; see `node_health`.
        holds_format: Whether a snapshot is saved and the state format held, for a downgrade.
    """

    id: str
    subject: str
    pending: str
    running: str
    done: str
    release: Release | None = None
    configure: bool = False
    is_verified: bool = False
    holds_format: bool = False


RESTART: Final = Change(
    id="restart", subject="its restart", pending="restart", running="restarting", done="restarted"
)
RECONFIGURE: Final = Change(
    id="settings",
    subject="the new configuration",
    pending="restart with the new configuration",
    running="restarting with the new configuration",
    done="restarted with the new configuration",
    configure=True,
    is_verified=True,
)


def plan_upgrade(release: Release, *, holds_format: bool = True) -> Change:
    """Return the change that switches to an installed release."""
    return Change(
        id=release.build,  # The name would differ each time that a commit is built.
        subject=release.name,
        pending=f"upgrade to {release.name}",
        running="upgrading",
        done=f"upgraded to {release.name}",
        release=release,
        is_verified=True,
        holds_format=holds_format,
    )
