"""Format the output of `ringrift models list` and `ringrift models show`."""

from collections.abc import Sequence

from ringrift.present import certification, text
from ringrift.present.model_index import label_matches
from ringrift.present.models import (
    format_policy_loss,
    format_role,
    format_status,
    format_value_loss,
)
from ringrift.present.table import format_fields, format_table
from ringrift.settings.differences import DEFAULTS, format_assignments, list_recipe, subtract_values
from ringrift.train.base.model_export import Ancestor, ExportMetadata, ModelFile, TrainingStage
from ringrift.wire.job import Recipe
from ringrift.wire.views import (
    EvaluatorView,
    ModelsView,
    ModelView,
    PanelView,
    PromotionTestView,
    SeedView,
)

MAX_SHOWN_ANCESTORS = 8


def format_model_table(models: Sequence[ModelView]) -> list[str]:
    """Format one row for each model."""
    header = (
        "CONFIG",
        "GEN",
        "HASH",
        "STATUS",
        "ELO ±95%",
        "RATED GAMES",
        "TRAINING GAMES",
        "AGE",
    )
    rows = [
        (
            model.config,
            str(model.generation),
            model.sha256[:12],
            format_role(model),
            text.elo(model.rating),
            f"{model.rating.games:,}",
            _format_training_games(model),
            text.age(model.age_s),
        )
        for model in models
    ]
    right = ("GEN", *header[4:])
    if not any(model.seed for model in models):
        return format_table(header, rows, right=right)
    seeds = ("" if model.seed is None else _format_seed(model.seed) for model in models)
    seeded_rows = [(*row, seed) for row, seed in zip(rows, seeds, strict=True)]
    return format_table((*header, "SEEDED FROM"), seeded_rows, right=right)


def _format_training_games(model: ModelView) -> str:
    if model.transferred_from is not None:
        return "transferred"
    return "imported" if model.origin else f"{model.games_seen:,}"


def _format_seed(seed: SeedView) -> str:
    return _format_ancestor(Ancestor(seed.sha256, seed.generation, seed.config))


def format_model(
    model: ModelView,
    metadata: ExportMetadata,
    view: ModelsView,
    candidate: PromotionTestView | None = None,
) -> list[str]:
    """Describe one of the cluster's models, with its matches and promotion checks."""
    fields = _list_export_fields(metadata)
    fields.append(("Age", text.age(model.age_s)))
    if model.origin is not None:
        fields.append(("Origin", model.origin))
    else:
        if model.seed is not None:
            fields.append(("Origin", f"seeded from {model.seed.describe()}"))
        fields.append(("Training games", f"{model.games_seen:,}"))
    if model.architecture is not None:
        fields.append(("Architecture", text.architecture(model.architecture)))
    if model.training is not None:
        fields.append(("Validation policy loss", format_policy_loss(model.training)))
        fields.append(("Validation value loss", format_value_loss(model.training, model.config)))
    if model.verdict is not None:
        parts = (model.verdict.decision, model.verdict.reason)
        fields.append(("Verdict", ": ".join(filter(None, parts))))
    elif candidate is not None:
        fields.append(("Verdict", f"none yet; it {candidate.text}"))
    if basis := certification.describe_basis(model):
        fields.append(("Evidence", basis))
    if model.panel is not None:
        fields.append(("Panel", certification.describe_panel(model.panel)))
    lines = format_fields(fields)
    if model.panel is not None:
        lines += ["", *_format_panel(model.panel)]
    elif model.evaluators:
        lines += ["", *_format_evaluators(model.evaluators)]
    if matches := label_matches(model):
        names = {other.sha256: f"generation {other.generation}" for other in view.models}
        rows = [
            (
                names.get(match.opponent, match.opponent[:12]),
                kind,
                f"{match.games:,}",
                f"{match.score:.1%}",
                f"{match.low:.1%} to {match.high:.1%}",
            )
            for kind, match in matches
        ]
        header = ("OPPONENT", "KIND", "GAMES", "SCORE", "95% INTERVAL")
        lines += ["", *format_table(header, rows, right=("GAMES", "SCORE"))]
    if model.verdict is not None and model.verdict.checks:
        results = {True: "passed", False: "failed", None: "inconclusive"}
        checks = [
            (it.name, results[it.passed], it.actual, it.required) for it in model.verdict.checks
        ]
        lines += ["", *format_table(("CHECK", "RESULT", "ACTUAL", "REQUIRED"), checks)]
    return lines


def _format_evaluators(evaluators: Sequence[EvaluatorView]) -> list[str]:
    rows = [
        (
            each.name,
            f"{each.match.games:,}",
            f"{each.match.score:.1%}",
            f"{each.match.low:.1%} to {each.match.high:.1%}",
        )
        for each in evaluators
    ]
    header = ("EVALUATOR", "GAMES", "SCORE", "95% INTERVAL")
    return format_table(header, rows, right=("GAMES", "SCORE"))


def _format_panel(panel: PanelView) -> list[str]:
    rows = [
        (
            member.name,
            f"{member.games:,}",
            certification.format_member_score(member),
            certification.format_member_status(member),
        )
        for member in panel.members
    ]
    return format_table(
        ("PANEL MEMBER", "GAMES", "SCORE", "STATUS"), rows, right=("GAMES", "SCORE")
    )


def format_model_file(file: ModelFile) -> list[str]:
    """Describe a model file. The status and rating of an export are those at its creation."""
    lines = _format_file_fields(file)
    if file.recipe is not None:
        lines += ["", *format_recipe(file.recipe)]
    return [*lines, "", *_format_training(file.training)] if file.training else lines


def format_recipe(recipe: Recipe) -> list[str]:
    """List the settings that made a model and that differ from this release's defaults."""
    changes = subtract_values(recipe.settings, list_recipe(DEFAULTS))
    changes.pop("pipeline.configs", None)
    return format_fields(
        [
            ("Trained by", f"ringrift {recipe.version}, after {recipe.games:,} games"),
            ("Learning rate", f"{recipe.learning_rate:.3g}"),
            ("Settings", format_assignments(changes) or "the defaults"),
        ]
    )


def _format_training(stages: Sequence[TrainingStage]) -> list[str]:
    header = ("STAGE", "CONFIG", "PARENT", "GAMES", "SAMPLES", "CPU SECONDS", "VERSION")
    rows = [
        (
            str(number),
            stage.config,
            stage.parent[:12],
            f"{stage.games:,}",
            f"{stage.samples:,}",
            f"{stage.cpu_seconds:,.0f}",
            stage.version,
        )
        for number, stage in enumerate(stages, start=1)
    ]
    table = format_table(header, rows, right=("STAGE", "GAMES", "SAMPLES", "CPU SECONDS"))
    return [*table, "Use --json for each stage's settings and seed."]


def _format_file_fields(file: ModelFile) -> list[str]:
    if file.export is not None:
        has_certificate = file.export.certificate is not None
        certificate = (
            "included; check it with `ringrift models verify`" if has_certificate else "none"
        )
        return format_fields(
            [
                ("File", str(file.path)),
                *_list_export_fields(file.export),
                ("Certificate", certificate),
            ]
        )
    return format_fields(
        [
            ("File", str(file.path)),
            ("Hash", file.sha256),
            ("Configuration", file.config),
            ("Parent", file.parent or "none"),
        ]
    )


def _list_export_fields(metadata: ExportMetadata) -> list[tuple[str, str]]:
    rating = "unrated"
    if metadata.rating is not None:
        rating = (
            f"{text.elo(metadata.rating)} Elo from {metadata.rating.games:,} games "
            f"(95% interval; {metadata.anchor} = {metadata.anchor_elo:.0f})"
        )
    return [
        ("Hash", metadata.sha256),
        ("Configuration", metadata.config),
        ("Generation", str(metadata.generation)),
        ("Status", format_status(metadata.status)),
        ("Rating", rating),
        ("Ancestors", _format_lineage(metadata.lineage)),
    ]


def _format_lineage(lineage: Sequence[Ancestor]) -> str:
    names = [_format_ancestor(ancestor) for ancestor in lineage[:MAX_SHOWN_ANCESTORS]]
    return ", ".join([*names, *(["…"] if len(lineage) > len(names) else [])]) or "none"


def _format_ancestor(ancestor: Ancestor) -> str:
    name = ancestor.sha256[:12] if ancestor.generation is None else f"gen{ancestor.generation}"
    return name if ancestor.config is None else f"{ancestor.config} {name}"
