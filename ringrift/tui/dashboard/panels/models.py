"""Describe a model's status, promotion verdict and training job."""

from itertools import chain
from typing import Final

from ringrift.base.format import plural
from ringrift.present import certification, text
from ringrift.present.model_index import ModelIndex
from ringrift.present.models import (
    format_policy_loss,
    format_role,
    format_status,
    format_value_loss,
)
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Span,
    align,
    bad,
    dim,
    good,
    join,
    measure,
    strong,
    wrap,
)
from ringrift.wire.views import CheckView, MatchView, ModelView, PanelView

_STATUS_SYMBOLS: Final = {
    "champion": Span("★", theme.CHAMPION),
    "generator": Span("▶", theme.FOCUS),
    "candidate": Span("◌"),
    "rejected": dim("✗"),
    "retired": dim("●"),
}
MODEL_STATUSES: Final = {
    status: Span(f"{symbol.text} {format_status(status)}", symbol.style)
    for status, symbol in _STATUS_SYMBOLS.items()
}
CHECK_SYMBOLS: Final = {True: good("✓"), False: bad("✗"), None: dim("○")}


def format_model_status(model: ModelView) -> Span:
    """Return a model's status with its symbol."""
    if model.cpu_champion and model.status != "champion":
        return Span(f"☆ {format_role(model)}", theme.CHAMPION)
    return MODEL_STATUSES[model.status]


def format_score(match: MatchView | None) -> Line:
    """Format a match score with a dim confidence interval."""
    score, bracket, interval = text.score(match).partition("(")
    return join(score, dim(bracket + interval)) if bracket else join(dim(score))


def explain_verdict(models: ModelIndex, model: ModelView) -> tuple[str, str]:
    """Return a headline and an explanation of why a model is or is not the champion."""
    verdict = model.verdict
    if verdict is None and model.status != "champion":
        opponents = ", ".join(models.describe(match.opponent) for match in model.matches)
        return "It has no verdict yet.", f"It has played {opponents or 'no matches yet'}."
    match = next((m for m in model.matches if verdict and m.opponent == verdict.against), None)
    result = verdict.reason if verdict is not None and not verdict.checks else ""
    if match is not None and not result:
        result = f"It won {match.wins} of {match.games} against {models.describe(match.opponent)}."
    if model.status == "champion":
        return "Current champion.", result
    if model.was_champion:
        current = (m for m in models.by_config[model.config] if m.status == "champion")
        successor = next((models.describe(m.sha256) for m in current), None)
        return (
            f"Former champion, replaced by {successor}." if successor else "Former champion.",
            result,
        )
    assert verdict is not None
    if model.status == "generator":
        result += " It still plays self-play games, because it was not shown to be weaker."
    failed = [check.name for check in verdict.checks if check.passed is False]
    if failed:
        return f'Not promoted: it failed the check "{failed[0]}".', result.strip()
    return "Not promoted.", result.strip() or verdict.decision


def describe_verdict(models: ModelIndex, model: ModelView, width: int, *, full: bool) -> list[Line]:
    """Explain the verdict and list its checks. Unless `full`, passed evidence checks are folded."""
    headline, explanation = explain_verdict(models, model)
    lines = wrap(headline, width, theme.STRONG) + wrap(explanation, width, theme.MUTED)
    if basis := certification.describe_basis(model):
        style = theme.GOOD if model.certified else theme.MUTED
        lines += wrap(f"Evidence: {basis}.", width, style)
    if model.archived is not None:
        command = f"ringrift models show {model.sha256[:12]}"
        lines += wrap(f"Its checks are archived; see `{command}`.", width, theme.MUTED)
    if model.seed is not None:
        lines += wrap(f"Seeded from {model.seed.describe()}.", width, theme.MUTED)
    checks = sorted(
        model.verdict.checks if model.verdict else (), key=lambda c: c.passed is not False
    )
    if not checks:
        return lines
    shown = [check for check in checks if full or not _is_passed_evidence(check)]
    rows: list[list[Content]] = [[dim("CHECK"), dim("RESULT"), dim("REQUIRED")]]
    for check in shown:
        failed = check.passed is False
        name = join(CHECK_SYMBOLS[check.passed], " ", strong(check.name) if failed else check.name)
        rows.append([name, bad(check.actual) if failed else check.actual, dim(check.required)])
    table = align(rows)
    if max(map(measure, table)) > width:
        table = list[Line]()
        for check, (name, result, _) in zip(shown, rows[1:], strict=True):
            required = dim(f"  required: {check.required}")
            single = join(name, dim(": "), result, required)
            if measure(single) <= width:
                table.append(single)
            else:
                table += [join(name, required if full else ""), join("  ", result)]
    if hidden := len(checks) - len(shown):
        table.append(join(good("✓"), dim(f" {plural(hidden, 'sample size check')} passed")))
    return [*lines, [], *table]


def _is_passed_evidence(check: CheckView) -> bool:
    return check.passed is True and check.required.startswith(">=")


def describe_panel_members(panel: PanelView, width: int) -> list[Line]:
    """Summarize a panel, and list its members' scores in as many columns as fit."""
    cells: list[list[Content]] = [
        [
            strong(member.name),
            certification.format_member_score(member),
            dim(f"of {member.games:,}"),
            (good if member.vote else bad)(certification.format_member_status(member)),
        ]
        for member in panel.members
    ]
    columns = max(1, width // (max(map(measure, align(cells))) + 2))
    blank: list[Content] = [""] * len(cells[0])
    cells += [blank] * (-len(cells) % columns)
    rows = [list(chain(*cells[at : at + columns])) for at in range(0, len(cells), columns)]
    return [*wrap(certification.describe_panel(panel), width, theme.MUTED), *align(rows)]


def describe_training(models: ModelIndex, model: ModelView) -> list[Line]:
    """Describe a model's origin and the training job that produced it."""
    parent = "random weights" if model.parent is None else models.describe(model.parent)
    stats = model.training
    if stats is None:
        return align([[dim("origin"), model.origin or "unknown"]])
    validation = text.losses(stats.holdout_policy_loss, stats.holdout_value_loss)
    return align(
        [
            [
                dim("parent"),
                join(
                    parent,
                    dim(
                        f" · {text.architecture(stats.architecture)}" if stats.architecture else ""
                    ),
                ),
            ],
            [dim("data"), join(f"{stats.rows:,} samples", dim(f" · reuse {stats.reuse:.1f}"))],
            [dim("job"), f"{stats.steps:,} steps in {text.age(stats.seconds)}"],
            [
                dim("loss"),
                join(
                    dim("training "),
                    text.losses(stats.policy_loss, stats.value_loss),
                    dim(" · validation "),
                    validation,
                ),
            ],
            [dim("policy"), join(dim("val "), format_policy_loss(stats))],
            [dim("value"), join(dim("val "), format_value_loss(stats, model.config))],
        ]
    )
