"""Move the value head from game outcomes to TD(lambda) targets as a model matures.

A young model's search values carry little information, so it learns faster from outcomes. A trained
model would memorize the outcomes, of which each game has only one.
"""

from typing import NamedTuple

from ringrift.train.network import Network

ROOT_VALUE_SHARE = 0.1
"""The share of the TD(lambda) average in a young model's target. The rest is the outcome."""
MATURE_LOSS_WEIGHT = 4.0
"""TD(lambda) targets are close to the predictions, so their gradients are small."""
YOUNG_STEPS = 2_000
MATURE_STEPS = 6_000
_STEP_COUNTER = "num_batches_tracked"


class ValueRecipe(NamedTuple):
    """The TD(lambda) average's share of the value target, and the weight of the value loss."""

    td_share: float
    loss_weight: float


def choose_value_recipe(parent: Network) -> ValueRecipe:
    """Return the recipe for a job that continues from `parent`."""
    progress = (_count_training_steps(parent) - YOUNG_STEPS) / (MATURE_STEPS - YOUNG_STEPS)
    maturity = min(1.0, max(0.0, progress))
    outcome_share = (1 - ROOT_VALUE_SHARE) * (1 - maturity)
    return ValueRecipe(1 - outcome_share, 1 + (MATURE_LOSS_WEIGHT - 1) * maturity)


def inherit_training_steps(teacher: Network, student: Network) -> None:
    """Make a network that will imitate `teacher` count as equally mature."""
    steps = _count_training_steps(teacher)
    for name, count in student.named_buffers():
        if name.endswith(_STEP_COUNTER):
            count.fill_(steps)


def _count_training_steps(network: Network) -> int:
    # Unlike the optimizer's state, these counters survive an import, a transfer and a rollback.
    buffers = network.named_buffers()
    return max(int(count) for name, count in buffers if name.endswith(_STEP_COUNTER))
