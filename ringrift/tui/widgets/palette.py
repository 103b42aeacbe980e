"""Textual's command palette, extended to commands with arguments and to typed-ahead input."""

from collections.abc import Callable
from functools import partial
from typing import ClassVar

from rich.text import Text
from textual.binding import Binding, BindingType
from textual.command import CommandList, CommandPalette, DiscoveryHit, Hit, Hits, Provider
from textual.widgets import Input

from ringrift.tui.commands import Suggestion
from ringrift.tui.draw import theme


def _format_suggestion(suggestion: Suggestion) -> Text:
    return Text.assemble(f"{suggestion.command:<11} ", (suggestion.help, f"not bold {theme.DIM}"))


class Palette(CommandPalette):
    """Runs the typed command, or the suggestion that the user has selected.

    Args:
        suggest: Returns the completions of the typed text.
        run: Schedules a command to run once the palette has closed.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("enter", "submit", "run", priority=True),
        Binding("tab", "complete", "complete", priority=True),
    ]

    def __init__(
        self, suggest: Callable[[str], list[Suggestion]], run: Callable[[str], object]
    ) -> None:
        palette = self

        class SuggestionProvider(Provider):
            async def discover(self) -> Hits:
                for each in suggest(""):
                    yield DiscoveryHit(
                        _format_suggestion(each), partial(run, each.command), each.command
                    )

            async def search(self, query: str) -> Hits:
                # `query` lacks the trailing space that separates a verb from its argument.
                for rank, each in enumerate(suggest(palette.typed), 1):
                    command = partial(run, each.command)
                    yield Hit(1 / rank, _format_suggestion(each), command, each.command)

        super().__init__([SuggestionProvider], placeholder="Command, such as drain NODE")
        self._suggest, self._run = suggest, run

    @property
    def typed(self) -> str:
        return self.query_one(Input).value

    def _get_selected_command(self) -> str:
        """Return the highlighted suggestion. The list itself may lag behind fast typing."""
        suggestions = self._suggest(self.typed)
        index = self.query_one(CommandList).highlighted or 0
        return suggestions[index].command if index < len(suggestions) else self.typed

    def action_complete(self) -> None:
        field = self.query_one(Input)
        field.value = f"{self._get_selected_command()} "
        field.action_end()

    def action_submit(self) -> None:
        # A typed argument is used as given, so that `drain gpu-1` can never select `gpu-10`.
        has_argument = " " in self.typed.strip()
        is_selecting = bool(self.query_one(CommandList).highlighted)
        command = self._get_selected_command() if is_selecting or not has_argument else self.typed
        if self.typed.endswith(" ") and not is_selecting:
            command = self.typed
        self.dismiss()
        if self.typed.strip() or is_selecting:
            self._run(command)
