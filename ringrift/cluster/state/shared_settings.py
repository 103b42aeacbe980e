"""Cluster settings, which override each node's profile, and their change history."""

from collections.abc import Iterable

import msgspec

from ringrift.cluster.state import formats, legacy_messages
from ringrift.cluster.state.parameters import ParameterTable
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.table import Table
from ringrift.wire.events import SettingsChanged
from ringrift.wire.setting_names import rename_settings
from ringrift.wire.setting_text import describe_adoption, describe_changes
from ringrift.wire.views import ADOPTED, FROM_PROFILE


class SettingChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A JSON value that `by` assigned to a setting at log index `index`."""

    index: int
    at_ms: int
    by: str
    value: str


class SharedSetting(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A cluster setting's JSON value, assigned by `by` at log index `index`.

    `before` is the previous value, or None if each node used its own profile.
    """

    value: str
    before: str | None
    by: str
    index: int
    history: tuple[SettingChange, ...] | msgspec.UnsetType = msgspec.UNSET
    """The latest changes since format 11, oldest first, including the current value."""


MAX_SETTING_HISTORY = 50
MAX_CHANGES_LENGTH = 200
MAX_SETTINGS = 200


class SharedSettings:
    """Shared settings by `section.field`."""

    def __init__(self, parameters: ParameterTable) -> None:
        self._parameters = parameters
        self.rows: Table[str, SharedSetting] = Table("settings")

    def update(self, values: Iterable[tuple[str, str]], by: str, index: int, at_ms: int) -> Effect:
        """Store new JSON values and record the changes."""
        changed = [(name, value) for name, value in values if self.value(name) != value]
        if len({*self.rows, *(name for name, _ in changed)}) > MAX_SETTINGS:
            return Effect(Refused.of("too_many_settings", limit=MAX_SETTINGS))
        if not changed:
            return Effect(Done.of("settings_unchanged"))
        # A setting's history starts with a record that it was unset, which has no effect.
        announced = [
            (name, value) for name, value in changed if name in self.rows or value != FROM_PROFILE
        ]
        coded = self._parameters.current.format >= formats.RESULT_CODES
        for name, value in changed:
            row = SharedSetting(value, self.value(name), by, index)
            if coded:
                earlier = self.rows[name].history or () if name in self.rows else ()
                history = (*earlier, SettingChange(index, at_ms, by, value))
                row = msgspec.structs.replace(row, history=history[-MAX_SETTING_HISTORY:])
            self.rows[name] = row
        separator = "=" if coded else legacy_messages.SETTING_SEPARATOR
        changes = ", ".join(separator.join(pair) for pair in changed)
        if len(changes) > MAX_CHANGES_LENGTH:
            changes = changes[:MAX_CHANGES_LENGTH] + ("…" if coded else "")
        is_adoption = by == ADOPTED and len(announced) > 1
        names = describe_adoption(len(announced)) if is_adoption else describe_changes(announced)
        event = SettingsChanged(names=rename_settings(names), count=len(announced))
        return Effect(Done.of("settings_changed", changes=changes), (event,) if announced else ())

    def value(self, name: str) -> str | None:
        """Return a setting's JSON value, or None if it was never set."""
        row = self.rows.get(name)
        return None if row is None else row.value
