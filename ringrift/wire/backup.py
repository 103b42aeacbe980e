"""Requests and responses of the `/backup` route."""

from typing import Literal

import msgspec

BackupState = Literal["disabled", "starting", "ok", "incomplete", "failed", "destination_lost"]


class BackupRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Start a backup.

    Attributes:
        verify: Verify every stored file that is in use, instead of the next batch.
        accept_destination: Write to the destination even if it lost its contents.
    """

    verify: bool = False
    accept_destination: bool = False


class BackupView(msgspec.Struct, frozen=True, kw_only=True):
    """One node's backup status. None means unknown; counters reset when the node restarts.

    Attributes:
        state: The result of the last finished run.
        message: An explanation of the state.
        location: The backup destination.
        running: Whether a backup is in progress.
        snapshot: The ID of the last complete snapshot.
        last_success_at: The Unix time of the last complete backup.
        files_needed: The number of files that a complete backup requires.
        files_stored: How many of those files are at the destination.
        uploaded: Files uploaded.
        verified: Objects verified at the destination.
        damaged: Objects found missing or corrupt at the destination.
        recovered: Files copied from the backup to this node.
        warnings: Problems that did not stop the backup.
        boot: The node's boot number.
        requested: Requests received.
        served: Requests finished. A request is done when this reaches its `requested` number.
    """

    state: BackupState
    message: str
    location: str | None = None
    running: bool = False
    snapshot: str | None = None
    last_success_at: float | None = None
    files_needed: int | None = None
    files_stored: int | None = None
    uploaded: int = 0
    verified: int = 0
    damaged: int = 0
    recovered: int = 0
    warnings: tuple[str, ...] = ()
    boot: int = 0
    requested: int = 0
    served: int = 0
