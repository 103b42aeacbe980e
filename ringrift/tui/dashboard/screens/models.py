"""The Models screen: one game configuration's models, their Elo curve and promotion verdicts."""

from collections.abc import Callable
from functools import partial
from typing import Final

from ringrift.base.format import plural
from ringrift.present import learning, text
from ringrift.present.certification import classify_promotion
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page, PageKey, toggle_alternate
from ringrift.tui.dashboard.panels.configs import (
    CONFIG_TABLE,
    format_config_name,
    format_learning,
    format_rating,
)
from ringrift.tui.dashboard.panels.elo import AXIS_KEY, draw_elo_panel
from ringrift.tui.dashboard.panels.models import (
    describe_training,
    describe_verdict,
    format_model_status,
    format_score,
)
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Span,
    align,
    beside,
    dim,
    join,
    measure,
    panel,
    split_width,
    stack,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import ConfigView, GainView, MatchView, ModelView


def draw(frame: Frame) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    if frame.plain:
        tables = (frame.arrange(_build_table(data, config)) for config in data.configs)
        return stack(*(frame.draw(view, width, frame.height) for view in tables))
    frame.subjects["config"] = frame.config
    if frame.state.alternate:
        table = frame.draw(frame.arrange(_build_comparison(data)), width, frame.height)
        chart = draw_elo_panel(frame, frame.config, width, frame.height - len(table) - gap)
        return stack(table, chart, gap=gap)
    view = frame.arrange(_build_table(data, frame.config))
    table = frame.draw(view, width, max(5, frame.height * 3 // 10))
    lines = stack(_draw_selector(frame), table, gap=gap)
    model, height = view.current, frame.height - len(lines) - gap
    left, right = split_width(width, 1.1, 1)
    chart = draw_elo_panel(frame, frame.config, left, height, model)
    details = [] if model is None else _draw_details(frame, model, right, height)
    return stack(lines, beside((chart, left), (details, right)), gap=gap)


def _build_comparison(data: ClusterData) -> Table[ConfigView]:
    def build_gain_column(
        title: str, get_gain: Callable[[ConfigView], GainView | None]
    ) -> Column[ConfigView]:
        def get_elo(config: ConfigView) -> float | None:
            gain = get_gain(config)
            return None if gain is None else gain.elo

        return Column(title, lambda c: learning.format_gain(get_gain(c)), get_elo, right=True)

    return Table(
        name=CONFIG_TABLE,
        title="CONFIGURATIONS",
        columns=[
            Column("CONFIG", lambda config: format_config_name(data, config)),
            build_gain_column("VS BUILT-IN", learning.get_builtin_lead),
            Column("TREND", format_learning),
            build_gain_column("PER DOUBLING", learning.get_current_gain),
            Column(
                "NEXT DOUBLING",
                lambda c: learning.describe_doubling(data.status, c) or text.UNKNOWN,
                drop=1,
            ),
        ],
        rows=data.status.configs,
        key=lambda config: config.name,
        note="Elo ± 95% interval",
        empty="No game configurations yet",
        subjects=lambda config: {"config": config.name},
    )


def _draw_selector(frame: Frame) -> list[Line]:
    """List the game configurations, scrolled so that the selected one is visible."""
    names = list(frame.data.configs)
    if len(names) < 2:
        return []
    cells = [
        Span(f"[{name}]", theme.BADGES["good"]) if name == frame.config else dim(f" {name} ")
        for name in names
    ]
    selected, first = names.index(frame.config), 0
    while first < selected and measure(cells[first : selected + 2]) > frame.width - 4:
        first += 1
    return [join(dim(" ◂ " if first else " "), cells[first:])]


def find_match(model: ModelView, opponent: str) -> MatchView | None:
    """Return the latest match against a `random` or `heuristic` baseline, or the `champion`."""
    if opponent != "champion":
        return next((m for m in reversed(model.matches) if m.opponent.startswith(opponent)), None)
    matches = [m for m in model.matches if text.player(m.opponent) != m.opponent]
    against = None if model.verdict is None else model.verdict.against
    return next((m for m in reversed(matches) if against in (None, m.opponent)), None)


def _format_promotion(model: ModelView) -> Span:
    promotion = classify_promotion(model)
    return Span(promotion or "", theme.GOOD if promotion == "certified" else theme.MUTED)


def _build_table(data: ClusterData, config: str) -> Table[ModelView]:
    def build_score_column(opponent: str, drop: int) -> Column[ModelView]:
        def get_score(model: ModelView) -> float | None:
            match = find_match(model, opponent)
            return None if match is None else match.score

        title = f"VS {opponent.upper()}"
        return Column(title, lambda m: format_score(find_match(m, opponent)), get_score, drop=drop)

    def format_losses(model: ModelView) -> Span:
        stats = model.training
        if model.transferred_from is not None:
            return dim("transferred")
        return (
            dim(text.UNKNOWN)
            if stats is None
            else Span(text.losses(stats.holdout_policy_loss, stats.holdout_value_loss))
        )

    models = data.models.by_config.get(config, [])
    is_loaded = data.get(queries.MODELS) is not None
    return Table(
        name=f"models {config}",
        title=f"MODELS {config}",
        columns=[
            Column("GEN", lambda m: str(m.generation), lambda m: m.generation, right=True),
            Column("MODEL", lambda model: dim(text.player(model.sha256))),
            Column("STATUS", format_model_status),
            Column("PROMOTION", _format_promotion),
            Column("ELO", lambda m: format_rating(m.rating), lambda m: m.rating.elo, right=True),
            Column(
                "GAMES",
                lambda m: dim(text.count(m.rating.games)),
                lambda m: m.rating.games,
                True,
                drop=6,
            ),
            build_score_column("random", 4),
            build_score_column("heuristic", 2),
            build_score_column("champion", 1),
            Column(
                "VAL LOSS P / V",
                format_losses,
                lambda m: m.training and m.training.holdout_policy_loss,
                drop=5,
            ),
            Column("AGE", lambda m: dim(text.about(m.age_s)), lambda m: m.age_s, True, drop=3),
            Column(
                "ARCHITECTURE", lambda model: dim(text.architecture(model.architecture)), drop=7
            ),
        ],
        rows=models[::-1],
        key=lambda model: model.sha256,
        note=f"{plural(len(models), 'model')} · Elo ± 95% interval",
        empty="No models yet" if is_loaded else data.explain_missing(queries.MODELS),
        subjects=lambda model: {"model": model.sha256, "config": model.config},
        search=lambda m: (
            f"{m.generation} {m.sha256} {format_model_status(m).text} "
            f"{text.architecture(m.architecture)}"
        ),
    )


def _draw_details(frame: Frame, model: ModelView, width: int, height: int) -> list[Line]:
    models, gap = frame.data.models, frame.gap
    if (detailed := frame.fetch_details(model)) is None:
        verdict = [join(dim(frame.data.explain_missing(queries.query_model(model.sha256))))]
    else:
        verdict = describe_verdict(models, detailed, width - 2, full=False)
    lines = panel(f"GENERATION {model.generation}", verdict, width, height=height)
    rows: list[list[Content]] = [
        [
            text.architecture(each.name),
            format_rating(each.newest_rating),
            dim(plural(each.networks, "model")),
            dim(f"{text.age(each.slot_s)} of slot time"),
        ]
        for each in frame.data.status.architectures or ()
        if each.config == model.config
    ]
    training = panel("TRAINING", describe_training(models, model), width)
    for block in (training, panel("ARCHITECTURES", align(rows), width) if len(rows) > 1 else []):
        if len(lines) + gap + len(block) <= height:
            lines = stack(lines, block, gap=gap)
    return lines


def _select_config(step: int, frame: Frame) -> None:
    if names := list(frame.data.configs):
        frame.config = names[(names.index(frame.config) + step) % len(names)]


def _has_several_configs(frame: Frame) -> bool:
    return len(frame.data.configs) > 1 and not frame.state.alternate


PAGE: Final = Page(
    "models",
    "Models",
    draw,
    actions=("promote", "rollback", "evaluate"),
    rare_actions=("promote-cpu", "rollback-cpu"),
    keys=(
        PageKey(
            ("right",), "← →", "configuration", partial(_select_config, 1), _has_several_configs
        ),
        PageKey(("left",), "", "previous configuration", partial(_select_config, -1)),
        AXIS_KEY,
        toggle_alternate("v", "compare"),
    ),
    json=("status", "models"),
)
