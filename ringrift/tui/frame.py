"""One screen as plain text, without Textual: for `--once`, `ringrift status` and pipes."""

from collections.abc import Sequence
from typing import Literal

from ringrift.tui import cluster, rows, text
from ringrift.tui import health as wellbeing
from ringrift.tui import learning as learned
from ringrift.tui import settings as shared
from ringrift.tui.columns import Listing, lines
from ringrift.wire.views import ArchitectureView, EventView, ModelsView, SettingsView, StatusView

ScreenName = Literal["overview", "models", "events", "members", "settings", "health", "learning"]


def _identity(status: StatusView) -> list[str]:
    state = "  ".join(cell.text for cell in wellbeing.verdict(status))
    if status.healthy is not True:
        state += f"  this node: {status.reason}"
    place = "  ".join(cell.text for cell in cluster.leadership(status))
    return [
        f"ringrift {status.version}  {status.profile}/{status.name}  {place}",
        state,
        "  ".join(cell.text for cell in rows.headline(status)),
    ]


def _page(width: int, *parts: Listing | Sequence[str]) -> str:
    """Listings and plain lines below each other, with an empty line between two parts."""
    drawn = (
        lines(part, width) if isinstance(part, Listing) else [line[:width] for line in part]
        for part in parts
    )
    return "\n\n".join(map("\n".join, drawn)) + "\n"


def _problems(status: StatusView) -> str:
    """Format all problems without clipping, so that their commands can be pasted."""
    return "".join("\n".join(wellbeing.details(each)) + "\n\n" for each in status.problems or ())


def overview(status: StatusView, width: int) -> str:
    """The node on one page."""
    heading = f"{_page(width, _identity(status))}\n{_problems(status)}"
    return heading + _page(
        width,
        cluster.summary(status),
        rows.stages(status.stages),
        rows.work(status.work, cluster.names(status), status.node_id),
        rows.configs(status.configs),
        cluster.nodes(status),
        rows.loops(status.loops),
    )


def health(status: StatusView, width: int) -> str:
    """How the cluster is, what is wrong, and what rests after failures."""
    verdict = "  ".join(cell.text for cell in wellbeing.verdict(status))
    return f"{verdict}\n\n{_problems(status)}" + _page(
        width,
        wellbeing.parts("CLUSTER", status.health),
        wellbeing.parts("THIS NODE", status.resilience),
        wellbeing.circuits(status.circuits),
    )


def learning(status: StatusView, width: int) -> str:
    """How the cluster learns: stages, shares of selfplay, feedback, fits."""
    return _page(
        width,
        learned.ages(status.configs),
        learned.shares(status.configs),
        learned.feedback(status.feedback, cluster.names(status)),
        learned.fits(status),
    )


def members(status: StatusView, width: int) -> str:
    """The cluster: who leads, what it bears, and who belongs to it."""
    return _page(width, cluster.summary(status), cluster.members(status))


def models(
    view: ModelsView, width: int, architectures: Sequence[ArchitectureView] | None = None
) -> str:
    """Every network, what each architecture took, whence those came that were imported, the
    checklist of the newest decision."""
    anchor = [f"Elo of the anchor {view.anchor}: {view.anchor_elo:.0f}"]
    parts: list[Listing | Sequence[str]] = [anchor, rows.models(view)]
    if architectures:
        parts.append(rows.architectures(architectures))
    for config, baselines in sorted(view.baselines.items()):
        rated = (f"  {name}  {text.elo(rating)}" for name, rating in sorted(baselines.items()))
        parts.append([f"Baselines of {config}", *rated])
    imported = [
        f"  {model.generation}  {text.player(model.sha256)}  {model.origin}"
        for model in reversed(view.models)
        if model.origin is not None
    ]
    if imported:
        parts.append(["Networks that were not trained here", *imported])
    decided = [(it.generation, it.verdict) for it in view.models if it.verdict is not None]
    for generation, verdict in decided[-1:]:
        said = f"Generation {generation} was {verdict.decision}"
        parts.append([said, *lines(rows.checks(verdict), width)])
    return _page(width, *parts)


def events(views: Sequence[EventView], width: int) -> str:
    """The newest events, oldest first."""
    return _page(width, rows.events(views))


def settings(view: SettingsView, status: StatusView, width: int) -> str:
    """What the whole cluster goes by, then what was changed when."""
    called = cluster.names(status)
    return _page(
        width, shared.options(view.settings, called), shared.changes(view.settings, called)
    )
