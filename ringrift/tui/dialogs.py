"""What lies over a screen for a moment: a question, a menu of actions, a description."""

from collections.abc import Iterator, Sequence
from textwrap import wrap
from typing import ClassVar, Final, cast

import msgspec
from rich.text import Text
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical
from textual.screen import ModalScreen
from textual.widgets import Button, Input, Label, OptionList
from textual.widgets.option_list import Option

from ringrift.tui import settings, text
from ringrift.tui.actions import ACTIONS, BY_VERB, Action, allowed, found, key_name, name_in
from ringrift.tui.columns import Cell, Column, Listing
from ringrift.tui.listing import ListingView
from ringrift.tui.rows import listing
from ringrift.wire.views import MetricValue, SettingView

SENTENCE_WIDTH: Final = 46
"""Fits beside the names of fields where the terminal has 80 columns."""


class Confirm(ModalScreen[bool]):
    """Asks; True only when the operator says so. Doing nothing is the default.

    With `typed`, saying so is to type these words: no single key does it.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("y", "dismiss(True)", "yes"),
        Binding("n,escape,q", "dismiss(False)", "no"),
        Binding("left,right,up,down", "app.focus_next", "other", show=False),
    ]

    def __init__(self, question: str, verb: str, *, danger: bool, typed: str = "") -> None:
        super().__init__()
        self._question = question
        self._verb = verb
        self._danger = danger
        self._typed = typed

    def compose(self) -> ComposeResult:
        with Vertical(id="confirm", classes="dialog -danger" if self._danger else "dialog"):
            yield Label(self._question, markup=False)
            if self._typed:
                words = f"type {self._typed} and enter; esc leaves it"
                yield Input(placeholder=words, id="name", compact=True)
                return
            with Horizontal():
                yield Button("no (n)", id="no", compact=True)
                kind = "error" if self._danger else "success"
                yield Button(f"{self._verb} (y)", id="yes", compact=True, variant=kind)

    def on_button_pressed(self, event: Button.Pressed) -> None:
        self.dismiss(event.button.id == "yes")

    def on_input_submitted(self, event: Input.Submitted) -> None:
        if event.value.strip() == self._typed:
            self.dismiss(True)
        else:
            self.notify(
                f"not done: {event.value!r} is not {self._typed}", severity="warning", markup=False
            )


class Change(ModalScreen[str | None]):
    """Asks for the new value of a setting; None when it shall stay as it is.

    `refused` is what the node said of the value that was typed before.
    """

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape", "dismiss", "close")]

    def __init__(self, question: str, setting: SettingView, typed: str, refused: str) -> None:
        super().__init__()
        self._question = question
        self._setting = setting
        self._typed = typed
        self._refused = refused

    def compose(self) -> ComposeResult:
        with Vertical(classes="dialog"):
            yield Label(self._question, markup=False)
            yield Label(settings.meaning(self._setting), markup=False)
            yield Input(self._typed or settings.plain(self._setting.value), compact=True)
            if self._refused:
                yield Label(self._refused, id="refused", markup=False)
            yield Label("enter changes it, esc leaves it")

    def on_input_submitted(self, event: Input.Submitted) -> None:
        self.dismiss(event.value)


def _flat(value: object, name: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, inner in cast("dict[str, object]", value).items():
            yield from _flat(inner, f"{name}.{key}" if name else key)
    elif isinstance(value, list | tuple):
        for number, inner in enumerate(cast("Sequence[object]", value)):
            yield from _flat(inner, f"{name}.{number + 1}")
    elif name.rpartition(".")[2] == "at" and isinstance(value, float):
        yield name, text.moment(value)
    else:
        shown = (
            str(value).lower() if isinstance(value, bool) else text.figure(cast(MetricValue, value))
        )
        yield name, shown


def description(view: msgspec.Struct) -> Listing:
    """All fields of a view, nested ones by dotted names; sentences take several lines."""
    lines = [
        (name, place, words)
        for name, value in _flat(msgspec.to_builtins(view), "")
        for place, words in enumerate(wrap(value, SENTENCE_WIDTH) or [value])
    ]
    return listing(
        lines,
        lambda line: f"{line[0]} {line[1]}",
        {
            Column("FIELD"): lambda line: Cell("" if line[1] else line[0], "dim"),
            Column("VALUE", flex=True): lambda line: Cell(line[2]),
        },
        "no figures",
    )


class Describe(ModalScreen[None]):
    """A scrolling description; esc, enter or q closes it."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,enter,q", "dismiss", "close")]

    def __init__(self, view: msgspec.Struct) -> None:
        super().__init__()
        self._listing = description(view)

    def compose(self) -> ComposeResult:
        with Vertical(classes="dialog", id="describe"):
            yield ListingView(id="description")

    def on_mount(self) -> None:
        listing = self.query_one(ListingView)
        listing.show(self._listing)
        listing.focus()


def _option(action: Action, *, readonly: bool) -> Option:
    usable = allowed(action, readonly=readonly)
    line = Text(f"{key_name(action):>6}  ", "bold")
    line.append(f"{action.verb:<9} ", "bold" if usable else "dim")
    line.append(action.description if usable else "not in a read-only dashboard", "dim")
    return Option(line, id=action.verb, disabled=not usable)


class Menu(ModalScreen[tuple[str, str] | None]):
    """Returns the verb that was chosen and the name typed after it, or None.

    `typing` opens it as the command palette.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss", "close"),
        Binding("down", "into_list", "list", show=False),
    ]

    def __init__(self, *, typing: bool, readonly: bool) -> None:
        super().__init__()
        self._typing = typing
        self._readonly = readonly

    def compose(self) -> ComposeResult:
        with Vertical(classes="dialog", id="menu"):
            if self._typing:
                yield Input(
                    placeholder="an action, e.g. drain",
                    id="command",
                    compact=True,
                    select_on_focus=False,
                )
            else:
                yield Label("Keys and commands: enter runs the selected one, esc closes")
            actions = [_option(action, readonly=self._readonly) for action in ACTIONS]
            yield OptionList(*actions, compact=True)

    def on_mount(self) -> None:
        self.query_one(Input if self._typing else OptionList).focus()

    def on_input_changed(self, event: Input.Changed) -> None:
        options = self.query_one(OptionList)
        options.clear_options()
        hits = found(event.value, readonly=self._readonly)
        options.add_options(_option(action, readonly=self._readonly) for action in hits)
        options.highlighted = 0 if hits else None

    def on_input_submitted(self, event: Input.Submitted) -> None:
        hits = found(event.value, readonly=self._readonly)
        if hits:
            self.dismiss((hits[0].verb, name_in(event.value, hits[0])))
        else:
            self.notify(f"there is no action {event.value!r}", severity="warning", markup=False)

    def on_option_list_option_selected(self, event: OptionList.OptionSelected) -> None:
        verb = str(event.option_id)
        typed = self.query_one(Input).value if self._typing else ""
        self.dismiss((verb, name_in(typed, BY_VERB[verb])))

    def action_into_list(self) -> None:
        self.query_one(OptionList).focus()
