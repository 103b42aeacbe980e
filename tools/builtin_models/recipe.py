"""The training stages of the built-in models, and the sizes of their evaluation matches.

To train a model further, add a stage whose parent is its entry in `FINAL_STAGES`, and make the new
stage that entry. Training then continues from the model file. Editing an existing stage repeats
its whole lineage, and so does a `window` that includes games missing from the work directory.
"""

from ringrift.builtin import ladder
from tools.builtin_models.evaluation import MatchSize
from tools.builtin_models.stages import Selfplay, Settings, Stage, Training

INITIAL_MODEL = ladder.MODEL_PATH


def _stage(config: str, parent: Stage | None, selfplay: Selfplay, training: Training) -> Stage:
    return Stage(config, parent, Settings((selfplay,), training))


def _continue(stage: Stage, selfplay: Selfplay, *trainings: Training) -> Stage:
    """Add one stage per training to `stage`, each with its own games from the newest model."""
    for training in trainings:
        stage = _stage(stage.config, stage, selfplay, training)
    return stage


# The first stage of each configuration adapts a related model, and later ones continue from it.
# The initial model has already seen far more hex8_2p games, so its learning rate is low.
_HEX8_2P = _stage(
    "hex8_2p", None, Selfplay(1000, 16, 6), Training(60_000, (7e-4, 3e-4, 1e-4), batch_size=256)
)
_HEX8_3P = _stage("hex8_3p", None, Selfplay(500), Training(45_000, (2e-3, 1e-3, 3e-4)))
_HEX8_4P = _stage("hex8_4p", _HEX8_3P, Selfplay(500, 8, 4), Training(90_000, (2e-3, 1e-3, 3e-4)))

# Training on hex8 barely helps on the square boards, so they form their own lineage.
_SQUARE8_2P = _stage("square8_2p", None, Selfplay(1000), Training(75_000))
_SQUARE8_3P = _stage("square8_3p", _SQUARE8_2P, Selfplay(1000, 8, 4), Training(75_000))
_SQUARE8_4P = _stage("square8_4p", _SQUARE8_3P, Selfplay(500, 8, 4), Training(36_000))

_SQUARE19_2P = _stage(
    "square19_2p", _SQUARE8_2P, Selfplay(320, 8, 4), Training(30_000, (1e-3, 5e-4, 2e-4))
)
_SQUARE19 = Settings((Selfplay(120, 8, 4),), Training(10_240, (7e-4, 2e-4), batch_size=64))
_SQUARE19_3P = Stage("square19_3p", _SQUARE19_2P, _SQUARE19)
_SQUARE19_4P = Stage("square19_4p", _SQUARE19_3P, _SQUARE19)

HEX8_2P = _continue(
    _HEX8_2P,
    Selfplay(4000, random_openings=0.7),
    Training(390_000, (1.5e-3, 7e-4, 2e-4), batch_size=256),
    Training(510_000, (2e-3, 1e-3, 2e-4), window=2, batch_size=256),
    Training(800_000, (2e-3, 1e-3, 4e-4, 1e-4), window=3, batch_size=256),
)
HEX8_3P = _continue(
    _HEX8_3P,
    Selfplay(700),
    Training(120_000, (2e-3, 1e-3, 3e-4), window=2),
    Training(150_000, (2e-3, 1e-3, 2e-4), window=2),
)
HEX8_4P = _continue(
    _HEX8_4P,
    Selfplay(600, 8, 4),
    Training(120_000, (2e-3, 1e-3, 3e-4), window=2),
    Training(150_000, (2e-3, 1e-3, 2e-4), window=2),
)
SQUARE8_2P = _continue(
    _SQUARE8_2P, Selfplay(1500), Training(150_000, window=2), Training(210_000, window=3)
)
SQUARE8_3P = _continue(_SQUARE8_3P, Selfplay(2000), Training(180_000, window=2))
SQUARE8_4P = _stage("square8_4p", SQUARE8_3P, Selfplay(1500), Training(120_000))
SQUARE19_2P = _continue(
    _SQUARE19_2P, Selfplay(320, 8, 4), Training(36_000, (1e-3, 5e-4, 2e-4), window=2)
)
_MORE_SQUARE19 = Training(20_480, (7e-4, 2e-4), window=2, batch_size=64)
SQUARE19_3P = _continue(_SQUARE19_3P, Selfplay(160, 8, 4), _MORE_SQUARE19)
SQUARE19_4P = _continue(_SQUARE19_4P, Selfplay(160, 8, 4), _MORE_SQUARE19)

# A hexagonal game takes seconds, so these models rely on hex8 parents. Training is short,
# because the value head would memorize so few outcomes.
_HEXAGONAL = Settings(
    (Selfplay(40, 8, 4, full_fraction=0.25, branch_share=0.0),),
    Training(7_680, (5e-4, 2e-4), batch_size=64),
)
HEXAGONAL_2P = _stage(
    "hexagonal_2p",
    None,
    Selfplay(120, 8, 4, full_fraction=0.25, branch_share=0.0),
    Training(15_360, (5e-4, 2e-4), batch_size=64),
)
HEXAGONAL_3P = Stage("hexagonal_3p", HEX8_3P, _HEXAGONAL)
HEXAGONAL_4P = Stage("hexagonal_4p", HEX8_4P, _HEXAGONAL)

FINAL_STAGES = {
    stage.config: stage
    for board in (
        (HEX8_2P, HEX8_3P, HEX8_4P),
        (SQUARE8_2P, SQUARE8_3P, SQUARE8_4P),
        (SQUARE19_2P, SQUARE19_3P, SQUARE19_4P),
        (HEXAGONAL_2P, HEXAGONAL_3P, HEXAGONAL_4P),
    )
    for stage in board
}
"""The stage that produces each configuration's built-in model."""

MATCH_SIZES = {
    "hex8_2p": MatchSize(openings=400, simulations=8),
    "hex8_3p": MatchSize(openings=100, simulations=2),
    "hex8_4p": MatchSize(openings=75, simulations=2),
    "square8_2p": MatchSize(openings=300, simulations=2),
    "square8_3p": MatchSize(openings=200, simulations=2),
    "square8_4p": MatchSize(openings=150, simulations=2),
    "square19_2p": MatchSize(openings=60, simulations=2),
    "square19_3p": MatchSize(openings=20, simulations=2),
    "square19_4p": MatchSize(openings=15, simulations=2),
    "hexagonal_2p": MatchSize(openings=40, simulations=2),
    "hexagonal_3p": MatchSize(openings=10, simulations=2),
    "hexagonal_4p": MatchSize(openings=10, simulations=2),
}
