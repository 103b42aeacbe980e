"""Build the view of cluster settings, including descriptions and change history.

From format 11 each setting stores its own history. Earlier changes are reconstructed from the audit
log, which truncates long lines, so some of their values are unknown.
"""

import ast
import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

from msgspec.structs import replace

from ringrift.cluster.pipeline.shared import SHARED_SECTIONS, effective_settings, list_shared_values
from ringrift.cluster.state.audit import AuditLine
from ringrift.cluster.state.shared_settings import SharedSetting
from ringrift.cluster.state.state import ClusterState
from ringrift.settings.schema import Settings, describe_fields
from ringrift.wire.setting_names import get_state_key
from ringrift.wire.views import FROM_PROFILE, SettingChangeView, SettingsView, SettingView

MAX_AUDIT_LINES = 200
"""The number of recent audit entries used to reconstruct setting history."""
_BEGIN = "share_settings values=("
_TEXT = r"'(?:[^'\\]|\\.)*'|\"(?:[^\"\\]|\\.)*\""
_PAIR = re.compile(rf"(?:, )?\(({_TEXT}), ({_TEXT})\)")


def build_settings_view(state: ClusterState, own: Settings) -> SettingsView:
    """Return the effective cluster settings, given this node's profile `own`."""
    effective, profile = effective_settings(state, own), dict(list_shared_values(own))
    known = {
        f"{section}.{each.field}": each
        for section, kind in SHARED_SECTIONS.items()
        for each in describe_fields(kind)
    }
    rows, audited = state.settings.rows, _read_audited_changes(state)
    return SettingsView(
        settings=tuple(
            SettingView(
                name=name,
                value=value,
                by=row.by if row and row.value != FROM_PROFILE else None,
                before=profile[name] if before == FROM_PROFILE else before,
                was_unset=before == FROM_PROFILE,
                default=known[name].default,
                bounds=known[name].bounds,
                meaning=known[name].description,
                history=_build_history(get_state_key(name), row, audited) if row else (),
            )
            for name, value in list_shared_values(effective)
            for row in [rows.get(get_state_key(name))]
            for before in [row.before if row else None]
        )
    )


@dataclass(frozen=True, slots=True)
class _AuditedChange:
    """A settings change parsed from the audit log. `complete` is false if it was truncated."""

    index: int
    at: float
    by: str
    values: dict[str, str]
    complete: bool


def _read_audited_changes(state: ClusterState) -> list[_AuditedChange]:
    lines = [
        (index, line)
        for index, line in state.audit.after(0)
        if isinstance(line.result, str) and line.action.startswith(_BEGIN) and not line.refused
    ]
    return [_parse_audit_line(index, line) for index, line in lines[-MAX_AUDIT_LINES:]]


@lru_cache(maxsize=MAX_AUDIT_LINES)
def _parse_audit_line(index: int, line: AuditLine) -> _AuditedChange:
    offset, values = len(_BEGIN), dict[str, str]()
    while pair := _PAIR.match(line.action, offset):
        values[ast.literal_eval(pair[1])] = ast.literal_eval(pair[2])
        offset = pair.end()
    complete = line.action[offset:] in (")", ",)")
    return _AuditedChange(index, line.at_ms / 1000, line.actor, values, complete)


def _build_history(
    name: str, row: SharedSetting, audited: Sequence[_AuditedChange]
) -> tuple[SettingChangeView, ...]:
    """Return a setting's changes, newest first."""
    if not row.history:
        return _build_legacy_history(name, row, audited)
    recorded = [
        SettingChangeView(
            index=change.index, at=change.at_ms / 1000, by=change.by, value=change.value
        )
        for change in row.history
    ]
    earlier = [
        SettingChangeView(index=line.index, at=line.at, by=line.by, value=line.values[name])
        for line in audited
        if line.index < recorded[0].index and name in line.values
    ]
    return tuple(reversed([*earlier, *recorded]))


def _build_legacy_history(
    name: str, row: SharedSetting, audited: Sequence[_AuditedChange]
) -> tuple[SettingChangeView, ...]:
    """Return the changes of a setting that was last changed before format 11, newest first."""
    at = next((line.at for line in audited if line.index == row.index), None)
    last = SettingChangeView(index=row.index, at=at, by=row.by, value=row.value)
    if row.before is None:  # This is its first value.
        return (last,)
    known = [
        SettingChangeView(index=line.index, at=line.at, by=line.by, value=line.values.get(name))
        for line in audited
        if line.index < row.index and (name in line.values or not line.complete)
    ]
    if known:
        known[-1] = replace(known[-1], value=row.before)
    changes: list[SettingChangeView] = []
    for each in (*known, last):
        if each.value is None or not changes or each.value != changes[-1].value:
            changes.append(each)
    return tuple(reversed(changes))
