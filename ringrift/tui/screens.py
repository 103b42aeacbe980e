"""The seven screens: overview, models, events, members, settings, health, learning."""

from collections.abc import Sequence
from dataclasses import replace

import msgspec
from rich.cells import cell_len
from rich.style import Style
from rich.text import Text
from textual import on
from textual.app import ComposeResult, RenderResult
from textual.containers import Container, Vertical, VerticalScroll
from textual.widget import Widget
from textual.widgets import Input, Static

from ringrift.tui import cluster, curves, health, learning, rows, settings, text
from ringrift.tui.columns import Listing
from ringrift.tui.curves import PlotView
from ringrift.tui.day import DayBand, gains, loads
from ringrift.tui.listing import ListingView
from ringrift.tui.seen import ALL_SEARCHED, Seen
from ringrift.wire.views import ConfigView, ModelView, ProblemView, SettingView

RECENT_EVENTS = 40


def _fill(pane: Widget, **listings: Listing) -> None:
    """Draw each listing in the view of that name."""
    for name, listing in listings.items():
        pane.query_one(f"#{name}", ListingView).show(listing)


class OverviewPane(VerticalScroll, can_focus=False):
    """What is wrong, or else the last day; five listings; where there is room also the newest
    events and the Elo curve."""

    def compose(self) -> ComposeResult:
        yield ListingView(id="problems")
        yield Static("", id="outage", markup=False)
        yield DayBand(id="day")
        with Container(id="overview-columns"):
            with Container(id="overview-left"):
                yield ListingView(id="stages")
                yield ListingView(id="work")
                yield ListingView(id="recent", follow=True)
            with Container(id="overview-right"):
                yield ListingView(id="configs")
                yield ListingView(id="nodes")
                yield ListingView(id="loops")
                yield PlotView(id="overview-curve")

    def show(self, seen: Seen) -> None:
        recent = seen.events[-RECENT_EVENTS:]
        _fill(self, recent=rows.events(recent, faults_only=seen.faults_only))
        status = seen.status
        if status is None:
            return
        rated = [] if seen.models is None else [m for m in seen.models.models if m.rating.games]
        kinds = {problem.kind for problem in status.problems or ()}
        outage = self.query_one("#outage", Static)
        outage.display = bool(kinds) and not status.voter_quorum_ok and seen.followed is None
        if status.problems and outage.display:
            outage.update("\n".join(health.details(status.problems[0])[1:]))
        self.update_classes(  # all at once: each change styles the whole screen anew
            {
                "-troubled": bool(status.problems),
                "-calm": kinds <= {"single_signer"},
                "-several": len(status.nodes) > 1,
                "-rated": bool(rated),
            }
        )
        self.query_one(DayBand).show(seen)
        _fill(
            self,
            problems=health.problems(status.problems),
            stages=rows.stages(status.stages),
            work=rows.work(status.work, cluster.names(status), status.node_id),
            configs=rows.configs(status.configs, gains(seen.models)),
            nodes=cluster.nodes(status, loads(seen.day)),
            loops=rows.loops(status.loops, faults_only=seen.faults_only),
        )
        if seen.models is not None and rated:
            curve = curves.elo(seen.models, rated[-1].config)
            self.query_one("#overview-curve", PlotView).show(curve)


def summary(model: ModelView) -> str:
    """Two lines on whence a network comes and how it was trained."""
    fit = model.training
    made = "how it was trained is not known"
    if model.origin is not None:
        made = f"{model.origin}; {made}"
    if fit is not None:
        made = (
            f"{f'{fit.architecture} · ' if fit.architecture else ''}"
            f"{fit.rows:,} rows · {fit.steps:,} steps · {text.age(fit.seconds)} · "
            f"reuse {fit.reuse:.1f} · loss {text.losses(fit.policy_loss, fit.value_loss)} · "
            f"held out {text.losses(fit.holdout_policy_loss, fit.holdout_value_loss)}"
        )
    parent = f"from {text.player(model.parent)}" if model.parent else "from scratch"
    name = f"Generation {model.generation} · {text.player(model.sha256)}"
    return f"{name} {parent}\n{made}"


def standing(model: ModelView, models: Sequence[ModelView]) -> str:
    """One sentence on why a network is not the champion of its configuration, or why it is."""
    verdict = model.verdict
    if model.status == "champion":
        over = verdict and verdict.against
        words = f"Champion, promoted over {text.player(over)}" if over else "Champion"
        return f"{words}: {verdict.reason}" if verdict and not verdict.checks else words
    if verdict is None:
        met = ", ".join(text.player(match.opponent) for match in model.matches)
        return f"Not champion: still being measured, {f'met {met}' if met else 'not a match yet'}"
    if verdict.decision == "promoted":
        reigning = (it for it in models if it.config == model.config and it.status == "champion")
        now = (f"generation {it.generation} ({text.player(it.sha256)}) is" for it in reigning)
        return f"Not champion any more: {next(now, 'nobody is')} now"
    failed = [check for check in verdict.checks if check.passed is False]
    if not failed:  # it was overtaken, or a match could not be had
        return f"Not champion: {verdict.reason or verdict.decision}"
    first, more = failed[0], f", and by {len(failed) - 1} more" if len(failed) > 1 else ""
    return f'Not champion: rejected by the check "{first.name}", which found {first.actual}{more}'


class ConfigStrip(Widget):
    """The names of all configurations on one line, as many as there is room for around the selected
    one; not shown where there is only one."""

    _names: tuple[str, ...] = ()
    _selected = ""

    def show(self, names: Sequence[str], selected: str) -> None:
        """Draw these names from now on."""
        self._names, self._selected = tuple(names), selected
        self.display = len(names) > 1
        self.refresh()

    def render(self) -> RenderResult:
        names, here = self._names, self._names.index(self._selected)
        room = self.size.width - len(" h ‹  › l ") - 2  # two for the brackets
        first, last = here, here + 1
        room -= cell_len(names[here])
        while first > 0 or last < len(names):  # those before it and after it in turn
            before = first > 0 and (last == len(names) or here - first < last - here)
            room -= 1 + cell_len(names[first - 1 if before else last])
            if room < 0:
                break
            first, last = (first - 1, last) if before else (first, last + 1)
        line = Text(no_wrap=True)
        line.append(" h ", "bold").append("‹ " if first else "  ", "dim")
        for name in names[first:last]:
            chosen = name == self._selected
            click = Style.from_meta({"@click": f"app.choose('{name}')"})
            line.append(f"[{name}]" if chosen else name, Style(bold=chosen, dim=not chosen) + click)
            line.append(" ")
        return line.append("›" if last < len(names) else " ", "dim").append(" l", "bold")


class ModelsPane(Container):
    """The networks of one configuration, newest first, and all about the one under the cursor."""

    _seen = Seen()

    def compose(self) -> ComposeResult:
        yield ConfigStrip()
        yield ListingView(id="networks")
        with Container(id="models-below"):
            with Vertical(id="strength"):
                yield PlotView(id="curve")
                yield ListingView(id="architectures")
            with Vertical(id="network"):
                yield Static("", id="summary", markup=False)
                yield ListingView(id="checks")
                yield ListingView(id="matches")

    def show(self, seen: Seen) -> None:
        other, self._seen = seen.config != self._seen.config, seen
        if seen.models is None or seen.status is None:
            return
        self.query_one(ConfigStrip).show([each.name for each in seen.status.configs], seen.config)
        own = tuple(model for model in seen.models.models if model.config == seen.config)
        _fill(self, networks=rows.models(msgspec.structs.replace(seen.models, models=own)))
        if other:
            self.query_one("#networks", ListingView).action_to_end(last=False)
        self.query_one("#curve", PlotView).show(curves.elo(seen.models, seen.config))
        told = seen.status.architectures
        _fill(self, architectures=rows.architectures(told or (), seen.config))
        self.query_one("#architectures").set_class(bool(told), "-told")
        self._detail()

    @on(ListingView.Moved, "#networks")
    def _detail(self) -> None:
        model = self.query_one("#networks", ListingView).view
        self.query_one("#network").display = isinstance(model, ModelView)
        if isinstance(model, ModelView):
            known = () if self._seen.models is None else self._seen.models.models
            told = f"{summary(model)}\n{standing(model, known)}"
            self.query_one("#summary", Static).update(told)
            _fill(self, checks=rows.checks(model.verdict), matches=rows.matches(model))


class EventsPane(Vertical):
    """The log of events; `/` opens the filter, esc drops it."""

    _seen = Seen()
    _drawn: object = None

    def compose(self) -> ComposeResult:
        yield ListingView(id="log", follow=True)
        yield Static("", id="searched", markup=False)
        yield Input(
            placeholder="words to look for, e.g. promoted hex8_2p",
            id="filter",
            compact=True,
            max_length=200,  # nodes disregard what comes after that
        )

    def on_mount(self) -> None:
        self.query_one(Input).display = False

    def show(self, seen: Seen) -> None:
        self._seen, search = seen, seen.search
        self.tell()
        drawn = (seen.events, search, seen.faults_only)
        if drawn == self._drawn:  # two thousand lines take a tenth of a second
            return
        self._drawn = drawn
        log = rows.events(search.events if search.words else seen.events, faults_only=drawn[2])
        if search.words:
            none = "no event matches" if search.told == ALL_SEARCHED else "none so far"
            log = replace(log, empty=none)
        _fill(self, log=log)

    @on(Input.Changed)
    def tell(self) -> None:
        """Say how many events have been searched for what is typed."""
        typed, search = self.query_one(Input).value.strip(), self._seen.search
        told = self.query_one("#searched", Static)
        told.display = bool(typed)
        told.update(search.told if typed == search.words else "◌ …")

    def open_filter(self, words: str = "") -> None:
        """Let the operator type; with `words` they are typed already."""
        box = self.query_one(Input)
        box.value = words or box.value
        box.display = True
        box.focus()

    def clear_filter(self) -> None:
        """Show everything again."""
        box = self.query_one(Input)
        box.value = ""
        box.display = False
        self.query_one(ListingView).focus()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        self.query_one(ListingView).focus()


class MembersPane(Vertical):
    """Three listings; the actions on members go by the cursor in the middle one."""

    def compose(self) -> ComposeResult:
        yield ListingView(id="cluster")
        yield ListingView(id="roster")
        yield ListingView(id="changes", follow=True)

    def show(self, seen: Seen) -> None:
        _fill(self, changes=cluster.changes(seen.events, faults_only=seen.faults_only))
        if seen.status is not None:
            _fill(self, cluster=cluster.summary(seen.status), roster=cluster.members(seen.status))


class SettingsPane(Vertical):
    """Every setting of the cluster, and what the one under the cursor means and was."""

    _seen = Seen()

    def compose(self) -> ComposeResult:
        yield ListingView(id="options")
        yield Static("", id="meaning", markup=False)
        yield ListingView(id="history")

    def show(self, seen: Seen) -> None:
        self._seen = seen
        if seen.settings is not None:
            _fill(self, options=settings.options(seen.settings.settings, self._names()))
        self._detail()

    @on(ListingView.Moved, "#options")
    def _detail(self) -> None:
        setting = self.query_one("#options", ListingView).view
        told = self._seen.no_settings
        if isinstance(setting, SettingView):
            told = told or settings.meaning(setting)
            _fill(self, history=settings.changes([setting], self._names()))
        self.query_one("#meaning", Static).update(told)

    def _names(self) -> dict[str, str]:
        return {} if self._seen.status is None else cluster.names(self._seen.status)


class HealthPane(Vertical):
    """What is wrong, what the scores are made of, and what rests after failures."""

    def compose(self) -> ComposeResult:
        yield ListingView(id="causes")
        yield Static("", id="cure", markup=False)
        with Container(id="scores"):
            yield ListingView(id="parts")
            yield ListingView(id="resilience")
        yield ListingView(id="circuits")

    @on(ListingView.Moved, "#causes")
    def _detail(self) -> None:
        problem = self.query_one("#causes", ListingView).view
        cure = self.query_one("#cure", Static)
        cure.display = isinstance(problem, ProblemView)
        if isinstance(problem, ProblemView):
            cure.update(f"{health.meaning(problem)} · enter: its cause")

    def show(self, seen: Seen) -> None:
        status = seen.status
        if status is not None:
            _fill(
                self,
                causes=health.problems(status.problems),
                parts=health.parts("CLUSTER", status.health),
                resilience=health.parts("THIS NODE", status.resilience),
                circuits=health.circuits(status.circuits),
            )
        self._detail()


class LearningPane(Vertical):
    """Stages, shares and feedback, and the fit of the configuration under the cursor."""

    _seen = Seen()

    def compose(self) -> ComposeResult:
        yield ListingView(id="ages")
        yield ListingView(id="factors")
        yield ListingView(id="feedback")
        with Container(id="fitting"):
            yield ListingView(id="fit")
            yield PlotView(id="policy-loss")
            yield PlotView(id="value-loss")

    def show(self, seen: Seen) -> None:
        self._seen = seen
        status = seen.status
        if status is not None:
            told = learning.feedback(status.feedback, cluster.names(status))
            _fill(self, ages=learning.ages(status.configs), feedback=told)
        self._detail()

    @on(ListingView.Moved, "#ages")
    def _detail(self) -> None:
        config, status = self.query_one("#ages", ListingView).view, self._seen.status
        if isinstance(config, ConfigView) and status is not None:
            _fill(self, factors=learning.shares([config]), fit=learning.fit(status, config))
            told = self._seen.losses.get(config.name)
            points = () if told is None else told.points
            policy, value = curves.losses(self._seen.models, config.name, points)
            self.query_one("#policy-loss", PlotView).show(policy)
            self.query_one("#value-loss", PlotView).show(value)


SCREENS = {
    "overview": ("Overview", OverviewPane, "#stages"),
    "models": ("Models", ModelsPane, "#networks"),
    "events": ("Events", EventsPane, "#log"),
    "members": ("Members", MembersPane, "#roster"),
    "settings": ("Settings", SettingsPane, "#options"),
    "health": ("Health", HealthPane, "#causes"),
    "learning": ("Learning", LearningPane, "#ages"),
}
"""What each screen is called and made of, and what has the focus first."""
