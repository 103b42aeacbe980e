"""Describe a model's status, training job and match results."""

import math
from typing import Final

from ringrift.base.config_names import count_players
from ringrift.base.format import plural
from ringrift.wire.views import ModelView, TrainingView

_STATUS_LABELS: Final = {"generator": "self-play", "retired": "replaced"}
"""Display names for model statuses. In text, only data that the cluster deletes is "retired"."""


def format_role(model: ModelView) -> str:
    """Return a model's status for display. The CPU champion's title takes precedence."""
    is_second_title = model.cpu_champion and model.status != "champion"
    return "CPU champion" if is_second_title else format_status(model.status)


def format_status(status: str) -> str:
    """Return the display name of a model's status."""
    return _STATUS_LABELS.get(status, status)


def format_losses(job: TrainingView) -> str:
    """Format a job's policy and value losses and, if they are known, its validation losses."""
    losses = f"training policy loss {job.policy_loss:.3f}, value loss {job.value_loss:.3f}"
    if job.holdout_policy_loss is None or job.holdout_value_loss is None:
        return losses
    return f"{losses}, validation {job.holdout_policy_loss:.3f} and {job.holdout_value_loss:.3f}"


def format_policy_loss(job: TrainingView) -> str:
    """Compare a job's validation policy loss with the entropy of its targets."""
    loss = job.holdout_policy_loss
    entropy = job.holdout_target_entropy
    if loss is None:
        return "not validated"
    if entropy is None:
        return f"{loss:.3f} (entropy unknown)"
    return f"{loss:.3f} (entropy {entropy:.3f} + {loss - entropy:.3f})"


def compute_guessing_loss(config: str) -> float:
    """Return the value loss of giving every seat the same chance, which a model should beat."""
    return math.log(count_players(config))


def format_value_loss(job: TrainingView, config: str) -> str:
    """Compare a job's validation value loss with the loss of guessing."""
    guessing = compute_guessing_loss(config)
    loss = job.holdout_value_loss
    if loss is None:
        return f"not validated (guessing {guessing:.3f})"
    if loss >= guessing:
        return f"{loss:.3f}, no better than guessing ({guessing:.3f})"
    return f"{loss:.3f} (guessing {guessing:.3f})"


def format_match_result(wins: int, games: int, openings: int, low: float, high: float) -> str:
    """Format the share of games won, with the bounds of its 95% confidence interval."""
    interval = f"95% CI {100 * low:.1f} to {high:.1%}, {plural(openings, 'opening')}"
    return f"won {wins} of {games} = {wins / max(games, 1):.1%} ({interval})"
