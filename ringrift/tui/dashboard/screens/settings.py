"""The Settings screen: cluster settings, where each value comes from, and its history."""

from typing import Final

from ringrift.present import text
from ringrift.present.table import clip
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page, toggle_alternate
from ringrift.tui.dashboard.setting_values import describe_setting, format_value
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Content, Line, Span, align, dim, panel, stack, strong, wrap
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import ADOPTED, SettingView

MAX_VALUE_WIDTH: Final = 24


def draw(frame: Frame) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    view = frame.arrange(_build_table(frame))
    table = frame.draw(view, width, frame.height - (10 if gap else 6))
    setting = view.current
    if setting is None or frame.plain:
        return table
    body = wrap(describe_setting(setting), width - 2)[:3] + _list_changes(data, setting)
    height = frame.height - len(table) - gap
    note = f"currently {format_value(setting.value)}"
    return stack(table, panel(setting.name, body, width, note, height), gap=gap)


def _is_changed(setting: SettingView) -> bool:
    return setting.before is not None or setting.default not in (None, setting.value)


def _format_author(data: ClusterData, by: str | None) -> Span:
    return dim("profile") if by in (None, ADOPTED) else Span(data.get_name(by))


def _shorten(value: str | None) -> str:
    return clip(format_value(value), MAX_VALUE_WIDTH)


def _get_changed_at(setting: SettingView) -> float | None:
    return setting.history[0].at if setting.history else None


def _format_time(at: float | None) -> Span:
    return dim(text.UNKNOWN if at is None else text.moment(at)[:-3])


def _build_table(frame: Frame) -> Table[SettingView]:
    data, response = frame.data, frame.fetch(queries.SETTINGS)
    settings = () if response is None else response.settings
    changed = [setting for setting in settings if _is_changed(setting)]
    others = [] if frame.state.alternate else [s for s in settings if not _is_changed(s)]
    return Table(
        name="settings",
        title="SETTINGS",
        columns=[
            Column("SETTING", lambda s: (strong if _is_changed(s) else Span)(s.name)),
            Column(
                "VALUE",
                lambda s: Span(_shorten(s.value), theme.GOOD if _is_changed(s) else theme.PLAIN),
            ),
            Column("DEFAULT", lambda setting: dim(_shorten(setting.default)), drop=1),
            Column("SET BY", lambda setting: _format_author(data, setting.by), drop=2),
            Column("CHANGED", lambda s: _format_time(_get_changed_at(s)), _get_changed_at, drop=4),
            Column("DESCRIPTION", lambda s: dim(s.meaning or ""), flex=24, drop=3),
        ],
        rows=changed + others,
        key=lambda setting: setting.name,
        note=f"{len(changed)} of {len(settings)} changed",
        empty="No changed settings" if response else data.explain_missing(queries.SETTINGS),
        subjects=lambda setting: {"setting": setting.name},
    )


def _list_changes(data: ClusterData, setting: SettingView) -> list[Line]:
    if not setting.history:
        return [[dim("No changes are recorded.")]]
    rows: list[list[Content]] = [
        [
            _format_time(change.at),
            _format_author(data, change.by),
            _shorten(change.value),
            dim(f"#{change.index}"),
        ]
        for change in setting.history
    ]
    return align([[dim("CHANGED"), dim("BY"), dim("VALUE"), dim("LOG")], *rows])


PAGE: Final = Page(
    "settings",
    "Settings",
    draw,
    actions=("set", "undo"),
    keys=(toggle_alternate("v", "changed/all"),),
    short_title="Set",
    json=("status", "settings"),
)
