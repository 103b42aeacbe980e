"""Settings of the whole cluster as listings and sentences: what they are, were, and may be."""

from collections.abc import Mapping, Sequence
from typing import Final, cast

import msgspec

from ringrift.tui import text
from ringrift.tui.columns import Cell, Column, Listing
from ringrift.tui.rows import NO_NAMES, listing
from ringrift.wire.views import ADOPTED, FROM_PROFILE, SettingChangeView, SettingView

NOT_TOLD: Final = "this node is of an earlier release and does not say what it means"
NO_HISTORY: Final = "this node is of an earlier release and does not say who changed it"
NO_BEFORE: Final = "nobody has changed {}"
_UNREADABLE: Final = (msgspec.DecodeError, RecursionError)


def plain(value: str | None) -> str:
    """A value as a person writes it: lists by their commas."""
    if value is None:
        return text.UNKNOWN
    if value == FROM_PROFILE:
        return "(profile)"
    try:
        decoded = msgspec.json.decode(value)
    except _UNREADABLE:
        return value
    if isinstance(decoded, list):
        return ", ".join(map(str, cast("list[object]", decoded)))
    return decoded if isinstance(decoded, str) else value


def as_json(typed: str, now: str) -> str:
    """What was typed, as a node wants it: what is no JSON is a word, or several where `now` is a
    list. Whether it can be the value, the node says."""
    words = [word.strip() for word in typed.split(",") if word.strip()]
    try:
        value = msgspec.json.decode(typed)
    except _UNREADABLE:
        value = words if now.startswith("[") else typed.strip()
    return msgspec.json.encode(value).decode()


def changed(view: SettingView) -> bool:
    """Whether somebody gave it another value than it had, or than it has by default."""
    return view.before is not None or view.default not in (None, view.value)


def options(views: Sequence[SettingView], names: Mapping[str, str] = NO_NAMES) -> Listing:
    """Every setting, those that were changed first."""

    def since(view: SettingView) -> str:
        at = view.history[0].at if view.history else None
        return text.UNKNOWN if at is None else text.moment(at)[:-3]

    return listing(
        sorted(views, key=lambda v: not changed(v)),
        lambda v: v.name,
        {
            Column("SETTING"): lambda v: Cell(v.name, "strong" if changed(v) else "plain"),
            Column("VALUE", flex=True, least=12): lambda v: Cell(
                plain(v.value), "accent" if changed(v) else "plain"
            ),
            Column("DEFAULT", drop=3): lambda v: Cell(plain(v.default), "dim"),
            Column("BEFORE", drop=1): lambda v: plain(v.before),
            Column("SINCE", drop=2): since,
            Column("BY", flex=True, least=7): lambda v: _who(v.by, names),
            Column("MEANING", flex=True, least=40, drop=4): lambda v: Cell(
                v.meaning or text.UNKNOWN, "dim"
            ),
        },
        "the node tells no settings",
    )


def _who(by: str | None, names: Mapping[str, str]) -> Cell:
    """Who decided it: a member, or the profile of a node that leads or led."""
    return Cell("profile", "dim") if by in (None, ADOPTED) else Cell(names.get(by, by))


def meaning(view: SettingView) -> str:
    """What a setting is for, what it is, and what it may be."""
    default = "" if view.default is None else f"default {plain(view.default)}"
    facts = (view.meaning or NOT_TOLD, f"now {plain(view.value)}", default, view.bounds)
    return " · ".join(filter(None, facts))


def changes(views: Sequence[SettingView], names: Mapping[str, str] = NO_NAMES) -> Listing:
    """Who gave which value when, newest first."""
    told = [(view, change) for view in views for change in view.history or ()]
    silent = any(view.history is None for view in views)
    return listing(
        sorted(told, key=lambda it: -it[1].index),
        lambda it: f"{it[1].index} {it[0].name}",
        {
            Column("CHANGED"): lambda it: _when(it[1]),
            Column("LOG", right=True, drop=2): lambda it: Cell(f"#{it[1].index}", "dim"),
            Column("SETTING", drop=1): lambda it: it[0].name,
            Column("TO", flex=True, least=8): lambda it: plain(it[1].value),
            Column("BY", flex=True, least=7): lambda it: _who(it[1].by, names),
        },
        NO_HISTORY if silent else "nobody has changed it",
        lambda it: it[0],  # a change is told with all of its setting
    )


def _when(change: SettingChangeView) -> str:
    return text.UNKNOWN if change.at is None else text.moment(change.at)
