"""Views of the cluster settings."""

from typing import Final

from ringrift.wire.views.base import View

FROM_PROFILE: Final = "null"
"""The JSON value that unsets a cluster setting, so that the profile applies again."""

ADOPTED: Final = "settings"
"""The author recorded for settings adopted from the leader's profile."""


class SettingChangeView(View, frozen=True):
    """One change to a cluster setting.

    Attributes:
        index: The change's Raft log index.
        at: The change's time in Unix seconds, or None if the audit log no longer has it.
        by: The member that made it, or `settings` if it came from the leader's profile.
        value: The new JSON value. None means that a truncated audit entry may have changed it.
    """

    index: int
    at: float | None
    by: str
    value: str | None


class SettingView(View, frozen=True):
    """A cluster setting. Values are JSON-encoded strings.

    Attributes:
        name: The setting's name, as `section.field`.
        value: The effective value.
        by: The member that set it, or None if the leader's profile applies.
        before: The previous value, or None if it has not changed.
        default: The built-in default.
        bounds: The allowed values.
        meaning: A description of the setting.
        history: The setting's changes, newest first.
        was_unset: Whether `before` came from the profile.
    """

    name: str
    value: str
    by: str | None
    before: str | None
    default: str | None = None
    bounds: str | None = None
    meaning: str | None = None
    history: tuple[SettingChangeView, ...] | None = None
    was_unset: bool = False

    @property
    def undo_value(self) -> str | None:
        """The JSON value that reverses the last change, or None if there was no change."""
        return FROM_PROFILE if self.was_unset else self.before


class SettingsView(View, frozen=True):
    """The response of `GET /settings`.

    Attributes:
        settings: The cluster settings, as applied on this node.
    """

    settings: tuple[SettingView, ...]
