"""Modal dialogs: confirmation, the setting editor and help."""

import textwrap
from collections.abc import Sequence
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical, VerticalScroll
from textual.screen import ModalScreen
from textual.widgets import Button, Input, Label, Static

from ringrift.tui.dashboard.setting_values import describe_setting
from ringrift.tui.draw import theme
from ringrift.wire.views import SettingView

DESCRIPTION_WIDTH = 59
"""What remains of 80 columns beside the keys, the border and the scroll bar."""


class ConfirmDialog(ModalScreen[bool]):
    """Asks for confirmation. The default is to cancel.

    Args:
        question: The heading.
        impact: What will happen.
        label: The label of the confirming button.
        warnings: Serious consequences, shown first.
        dangerous: Whether to color the dialog as a warning.
        typed_answer: If set, the user must type this text instead of pressing a key.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("y", "dismiss(True)", "confirm"),
        Binding("n,escape,q", "dismiss(False)", "cancel"),
        Binding("enter", "submit", "select", priority=True),
        Binding("left,right,up,down", "app.focus_next", "other button"),
    ]

    def __init__(
        self,
        question: str,
        impact: str,
        label: str,
        *,
        warnings: Sequence[str] = (),
        dangerous: bool = False,
        typed_answer: str = "",
    ) -> None:
        super().__init__()
        self._question, self._impact, self._label = question, impact, label
        self._warnings, self._dangerous, self._typed_answer = warnings, dangerous, typed_answer

    def compose(self) -> ComposeResult:
        with Vertical(classes="dialog -dangerous" if self._dangerous else "dialog"):
            yield Label(self._question, classes="question", markup=False)
            for warning in self._warnings:
                yield Label(f"▲ {warning}", classes="error", markup=False)
            yield Label(self._impact, markup=False)
            if self._typed_answer:
                prompt = f"Type {self._typed_answer!r} and press enter, or press esc to cancel."
                yield Label(prompt, classes="hint", markup=False)
                yield Input(compact=True)
                return
            with Horizontal():
                yield Button("cancel (n)", id="no", compact=True)
                yield Button(f"{self._label} (y)", id="yes", compact=True)

    def on_button_pressed(self, event: Button.Pressed) -> None:
        if self.is_active:  # A second press may already be queued.
            self.dismiss(event.button.id == "yes")

    def action_submit(self) -> None:
        if not self._typed_answer:
            self.dismiss(self.focused is not None and self.focused.id == "yes")
        elif self.query_one(Input).value.strip() == self._typed_answer:
            self.dismiss(True)
        else:
            self.notify(f"Expected {self._typed_answer!r}.", severity="warning", markup=False)


class SettingDialog(ModalScreen[str | None]):
    """Asks for a setting's new value. `error` is why the node rejected the previous attempt."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "dismiss", "cancel"),
        Binding("enter", "submit", "apply", priority=True),
    ]

    def __init__(self, setting: SettingView, value: str, error: str = "") -> None:
        super().__init__()
        self._setting, self._value, self._error = setting, value, error

    def compose(self) -> ComposeResult:
        with Vertical(classes="dialog"):
            yield Label(f"Set {self._setting.name}", classes="question", markup=False)
            yield Label(describe_setting(self._setting), markup=False)
            yield Input(self._value, compact=True)
            if self._error:
                yield Label(self._error, classes="error", markup=False)
            yield Label(
                "Enter applies the value to the whole cluster, without a restart. Esc cancels.",
                classes="hint",
            )

    def action_submit(self) -> None:
        self.dismiss(self.query_one(Input).value)


class HelpDialog(ModalScreen[None]):
    """Lists keys and their descriptions in titled sections."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape,q,question_mark", "dismiss", "close")]

    def __init__(self, sections: dict[str, Sequence[tuple[str, str]]]) -> None:
        super().__init__()
        self._sections = sections

    def compose(self) -> ComposeResult:
        content = Text()
        for title, keys in self._sections.items():
            content.append(f"{title}\n", theme.STRONG)
            for key, description in keys:
                wrapped = f"\n{'':14}".join(textwrap.wrap(description, DESCRIPTION_WIDTH))
                content.append(f"{key:>12}  ", theme.ACCENT).append(f"{wrapped}\n")
            content.append("\n")
        content.append("↑ ↓ scroll · esc close", theme.DIM)
        with VerticalScroll(classes="dialog", id="help"):
            yield Static(content)
