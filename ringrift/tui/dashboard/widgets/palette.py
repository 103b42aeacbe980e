"""Textual's command palette, extended to commands with arguments and to typed-ahead input."""

from collections.abc import Callable
from functools import partial
from typing import ClassVar

from rich.text import Text
from textual.binding import Binding, BindingType
from textual.command import CommandList, CommandPalette, DiscoveryHit, Hit, Hits, Provider
from textual.widgets import Input

from ringrift.tui.dashboard.commands import Suggestion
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
        Binding("down", "move(1)", "next", priority=True),
        Binding("up", "move(-1)", "previous", priority=True),
        Binding("pagedown", "move(10)", "next page", priority=True),
        Binding("pageup", "move(-10)", "previous page", priority=True),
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
                # `query` lacks the trailing space that separates a command from its argument.
                for rank, each in enumerate(suggest(palette.typed), 1):
                    command = partial(run, each.command)
                    yield Hit(1 / rank, _format_suggestion(each), command, each.command)

        super().__init__([SuggestionProvider], placeholder="Command, such as drain NODE")
        self._suggest, self._run = suggest, run
        self._selection: tuple[str | None, int] = None, 0

    @property
    def typed(self) -> str:
        return self.query_one(Input).value

    def _get_selected_index(self) -> int | None:
        """Return the suggestion that the user moved to since last editing the text, if any.

        The list's own highlight cannot be used, because it lags behind fast typing.
        """
        typed, index = self._selection
        return index if typed == self.typed else None

    def _get_suggestion(self) -> str:
        suggestions, index = self._suggest(self.typed), self._get_selected_index() or 0
        return suggestions[index].command if index < len(suggestions) else self.typed

    def action_move(self, step: int) -> None:
        last = len(self._suggest(self.typed)) - 1
        index = max(0, min(last, (self._get_selected_index() or 0) + step))
        self._selection = self.typed, index
        self.query_one(CommandList).highlighted = index

    def action_complete(self) -> None:
        field = self.query_one(Input)
        field.value = f"{self._get_suggestion()} "
        field.action_end()

    def action_submit(self) -> None:
        # A typed argument is used as given, so that `drain gpu-1` can never select `gpu-10`.
        is_complete = " " in self.typed.lstrip() or not self.typed.strip()
        use_typed = is_complete and self._get_selected_index() is None
        command = self.typed if use_typed else self._get_suggestion()
        self.dismiss()
        if command.strip():
            self._run(command)
