"""The detail page of one model: its verdict, panel, matches, training job and Elo curve."""

from typing import Final, NamedTuple

from ringrift.present import text
from ringrift.present.model_index import ModelIndex, label_matches
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels.configs import format_rating
from ringrift.tui.dashboard.panels.elo import draw_elo_panel
from ringrift.tui.dashboard.panels.models import (
    describe_panel_members,
    describe_training,
    describe_verdict,
    format_model_status,
    format_score,
)
from ringrift.tui.dashboard.queries import query_model
from ringrift.tui.draw.charts import draw_bar
from ringrift.tui.draw.lines import (
    Line,
    beside,
    dim,
    join,
    panel,
    split_width,
    spread,
    stack,
    strong,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import MatchView, ModelView

MIN_VERDICT_HEIGHT: Final = 7


def draw(frame: Frame) -> list[Line]:
    models, width, gap = frame.data.models, frame.width, frame.gap
    model = models.by_hash.get(frame.route.argument)
    if model is None:
        return [join(" ", dim(f"Model {text.player(frame.route.argument)} has been retired."))]
    if (detailed := frame.fetch_details(model)) is None:
        return [join(" ", dim(frame.data.explain_missing(query_model(model.sha256))))]
    model = detailed
    frame.subjects |= {"model": model.sha256, "config": model.config}
    title = join(dim(" Models › "), strong(f"{model.config} generation {model.generation}"))
    title += join(
        "  ", format_model_status(model), "  ", format_rating(model.rating), dim(" Elo (95%)")
    )
    heading = [spread(title, dim(f"{model.sha256[:16]} · {text.about(model.age_s)} old "), width)]
    matches = frame.draw(frame.arrange(_build_match_table(models, model)), width, frame.height // 3)
    left, right = split_width(width, 1, 1) if frame.is_wide else (width, width)
    training = panel("TRAINING", describe_training(models, model), right)
    if model.panel is not None:
        members = panel("PANEL", describe_panel_members(model.panel, width - 2), width)
        matches = stack(members, matches, gap=gap)
    # On a small terminal, the verdict takes precedence over the training job.
    height = max(MIN_VERDICT_HEIGHT, frame.height - len(matches) - len(training) - 1 - 3 * gap)
    checks = describe_verdict(models, model, width - 2, full=frame.is_wide)
    lines = stack(heading, panel("VERDICT", checks, width, height=height), matches, gap=gap)
    if not frame.is_wide:
        lines = stack(lines, training, gap=gap)
        height = frame.height - len(lines) - gap
        return stack(lines, draw_elo_panel(frame, model.config, width, height, model), gap=gap)
    chart = draw_elo_panel(frame, model.config, left, frame.height - len(lines) - gap, model)
    return stack(lines, beside((chart, left), (training, right)), gap=gap)


class _MatchRow(NamedTuple):
    kind: str
    match: MatchView


def _build_match_table(models: ModelIndex, model: ModelView) -> Table[_MatchRow]:
    def list_subjects(row: _MatchRow) -> dict[str, str]:
        opponent = row.match.opponent
        return {"opponent": opponent} if opponent in models.by_hash else {}

    return Table(
        name="matches",
        title="MATCHES",
        columns=[
            Column("OPPONENT", lambda row: strong(models.describe(row.match.opponent))),
            Column(
                "WON",
                lambda row: f"{row.match.wins:,} of {row.match.games:,}",
                lambda row: row.match.wins,
                right=True,
            ),
            Column(
                "SCORE (95 %)", lambda row: format_score(row.match), lambda row: row.match.score
            ),
            Column("", lambda row: draw_bar(row.match.score, 20), drop=3),
            Column(
                "OPENINGS",
                lambda row: dim(f"{row.match.openings:,}"),
                lambda row: row.match.openings,
                right=True,
                drop=2,
            ),
            Column("KIND", lambda row: dim(row.kind), drop=1),
        ],
        rows=[_MatchRow(kind, match) for kind, match in label_matches(model)],
        key=lambda row: f"{row.kind} {row.match.opponent}",
        empty="No matches yet",
        subjects=list_subjects,
    )


PAGE: Final = Page(
    "model",
    "Model",
    draw,
    actions=("promote", "rollback", "evaluate"),
    rare_actions=("promote-cpu", "rollback-cpu"),
    parent="models",
)
