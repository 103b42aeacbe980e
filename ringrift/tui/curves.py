"""Curves in characters: how strong networks are, and with what losses they were trained."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import ceil, floor, isclose, log10
from string import ascii_lowercase
from typing import Final

from rich.text import Text
from textual.app import RenderResult
from textual.widget import Widget

from ringrift.tui.seen import Point
from ringrift.wire.views import ModelsView

SCALE_WIDTH: Final = 6
LEAST: Final = (12, 4)
"""Columns and lines below which nothing is drawn."""
TWO_SIDED_95: Final = 1.96
"""Half the width of a 95 % interval, in standard errors."""
SIGNS: Final[Mapping[str, tuple[str, str]]] = {
    "retired": ("●", "white"),
    "rejected": ("✗", "yellow"),
    "candidate": ("◌", "white"),
    "generator": ("▶", "cyan"),
    "champion": ("★", "green"),
}
"""By which sign, in which colour, a network of each status is drawn; later ones on top."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A point of a curve, and by how much it may be off; one that `holds` has its level drawn up to
    the next that does. The letter of its `kind` stands below the curve."""

    at: float
    value: float
    sign: str = "●"
    style: str = ""
    error: float = 0.0
    holds: bool = False
    kind: str = ""


@dataclass(frozen=True, slots=True)
class Plot:
    """Marks, of which later ones cover earlier ones, and levels to compare them with."""

    title: str
    marks: tuple[Mark, ...] = ()
    levels: tuple[float, ...] = ()
    about: str = ""


def elo(view: ModelsView, config: str) -> Plot:
    """The ratings of a configuration's networks, with what each reigning champion had to hold; with
    a letter for each architecture where there are several."""
    rated = [m for m in view.models if m.config == config and m.rating.elo is not None]
    if not rated:
        return Plot("ELO", about=f"{config}: no network is rated yet")
    built = {m.sha256: m.training.architecture or "" for m in rated if m.training is not None}
    named = dict.fromkeys(name for name in built.values() if name)
    letters = dict(zip(named, ascii_lowercase, strict=False)) if len(named) > 1 else {}
    marks: list[Mark] = []
    for model in sorted(rated, key=lambda model: list(SIGNS).index(model.status)):
        won = model.verdict is not None and model.verdict.decision == "promoted"
        reigned = won or model.status == "champion"
        sign, style = SIGNS["champion" if reigned else model.status]
        error = TWO_SIDED_95 * (model.rating.standard_error or 0.0)
        kind = letters.get(built.get(model.sha256, ""), "")
        marks.append(
            Mark(model.generation, model.rating.elo or 0.0, sign, style, error, reigned, kind)
        )
    baselines = {
        name: rating.elo
        for name, rating in view.baselines.get(config, {}).items()
        if rating.elo is not None
    }
    levels = "".join(f"  ┈ {name} {level:.0f}" for name, level in baselines.items())
    kinds = "".join(f"  {letter} {name}" for name, letter in letters.items())
    about = f"{config}{kinds}  ★ champion  ✗ rejected  │ 95 %{levels}"
    return Plot("ELO", tuple(marks), tuple(baselines.values()), about)


def losses(view: ModelsView | None, config: str, told: Sequence[Point]) -> tuple[Plot, Plot]:
    """The losses of the policy and of the value: those of the running fit by rows, as far as it has
    `told` them; else those of the fits before, by generation."""
    fits = [
        (model.generation, model.training)
        for model in (() if view is None else view.models)
        if model.config == config and model.training is not None
    ]
    return (
        _losses(
            "POLICY LOSS",
            [(rows, policy) for rows, policy, _ in told],
            [(at, fit.policy_loss, fit.holdout_policy_loss) for at, fit in fits],
        ),
        _losses(
            "VALUE LOSS",
            [(rows, value) for rows, _, value in told if value is not None],
            [(at, fit.value_loss, fit.holdout_value_loss) for at, fit in fits],
        ),
    )


def _losses(
    title: str,
    running: Sequence[tuple[int, float]],
    fits: Sequence[tuple[int, float, float | None]],
) -> Plot:
    if len(running) > 1:
        marks = tuple(Mark(rows, loss, "•", "cyan") for rows, loss in running)
        return Plot(title, marks, about=f"{running[-1][1]:.2f} now, by rows drawn")
    if not fits:
        return Plot(title, about="no fit is known")
    trained = [Mark(at, loss, "•", "cyan") for at, loss, _ in fits]
    held_out = [Mark(at, loss, "○", "yellow") for at, _, loss in fits if loss is not None]
    about = f"{fits[-1][1]:.2f} last  • trained  ○ held out  by generation"
    return Plot(title, (*trained, *held_out), about=about)


def draw(plot: Plot, width: int, height: int) -> list[Text]:
    """A plot in so many columns and lines, of which the last has the places; none if too small."""
    several = any(mark.kind for mark in plot.marks)
    room, lines = width - SCALE_WIDTH, height - 1 - several
    if not plot.marks or room < LEAST[0] or lines < LEAST[1]:
        return []
    first, last = min(mark.at for mark in plot.marks), max(mark.at for mark in plot.marks)
    low = min(*(mark.value - mark.error for mark in plot.marks), *plot.levels, plot.marks[0].value)
    high = max(*(mark.value + mark.error for mark in plot.marks), *plot.levels, low)
    if high == low:
        low, high = low - 1, high + 1
    elif high - low < 0.002:  # no number of the scale might lie between them
        low, high = low - 0.001, high + 0.001

    def line(value: float) -> int:
        return round((high - value) / (high - low) * (lines - 1))

    def column(at: float) -> int:
        return round((at - first) / (last - first) * (room - 1)) if last > first else room // 2

    signs: dict[tuple[int, int], tuple[str, str]] = {}
    for level in plot.levels:
        signs |= {(line(level), x): ("┈", "dim") for x in range(room)}
    held = sorted((mark for mark in plot.marks if mark.holds), key=lambda mark: mark.at)
    for mark, until in zip(held, [*(column(mark.at) for mark in held[1:]), room], strict=False):
        signs |= {(line(mark.value), x): ("━", mark.style) for x in range(column(mark.at), until)}
    for mark in plot.marks:
        bar = range(line(mark.value + mark.error), line(mark.value - mark.error) + 1)
        signs |= {(y, column(mark.at)): ("│", f"dim {mark.style}") for y in bar if mark.error}
    for mark in plot.marks:
        signs[line(mark.value), column(mark.at)] = mark.sign, mark.style
    scale = ticks(low, high, lines // 3)
    decimals = 0 if high - low > 5 else 2 if high - low > 0.02 else 3
    # What lies between two numbers that can be written would repeat one of them.
    named = {line(it): f"{it:.{decimals}f}" for it in scale if isclose(it, round(it, decimals))}
    page = [
        Text.assemble(
            (f"{named.get(y, ''):>{SCALE_WIDTH - 1}} ", "dim"),
            *(signs.get((y, x), (" ", "")) for x in range(room)),
        )
        for y in range(lines)
    ]
    if several:
        kinds = {column(mark.at): mark.kind or " " for mark in plot.marks}
        page.append(Text(" " * SCALE_WIDTH + "".join(kinds.get(x, " ") for x in range(room))))
    return [*page, Text(_places({column(at): at for at in ticks(first, last, room // 8)}, room))]


def ticks(low: float, high: float, most: int) -> list[float]:
    """At most so many round numbers from `low` to `high`, at equal distances."""
    if high <= low:
        return [low]
    least = (high - low) / max(1, most)
    unit = 10.0 ** floor(log10(least))
    step = next(unit * times for times in (1, 2, 5, 10) if unit * times >= least)
    return [step * number for number in range(ceil(low / step), floor(high / step) + 1)]


def _places(places: dict[int, float], room: int) -> str:
    line = " " * SCALE_WIDTH
    for column, at in places.items():
        if at != int(at):
            continue
        words = f"{at:,.0f}"
        left = min(column, room - len(words)) + SCALE_WIDTH
        line = f"{line:<{left}}{words}" if left > len(line) or not line.strip() else line
    return line


class PlotView(Widget):
    """Shows one plot as large as there is room, under a heading."""

    COMPONENT_CLASSES = {"plot--heading"}  # noqa: RUF012 (declared by Textual without ClassVar)
    _plot = Plot("")

    def __init__(self, *, id: str) -> None:  # noqa: A002 (Textual's name)
        super().__init__(id=id)

    def show(self, plot: Plot) -> None:
        """Draw this from now on."""
        if plot != self._plot:
            self._plot = plot
            self.refresh()

    def render(self) -> RenderResult:
        width, height = self.size
        heading = Text(f" {self._plot.title}", "bold", no_wrap=True)
        heading.append(f"  {self._plot.about}", "not bold dim")
        heading.truncate(width, overflow="ellipsis", pad=True)
        heading.stylize_before(self.get_component_rich_style("plot--heading"))
        return Text("\n", no_wrap=True).join([heading, *draw(self._plot, width, height - 1)])
