"""Check the options of `ringrift match`, resolve its players, and report each verdict."""

import hashlib
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ringrift.base.errors import UserError, as_user_error
from ringrift.base.limits import detect_usable_cores
from ringrift.engine.config import Config, EngineError
from ringrift.engine.state import tables_for
from ringrift.ops import Reporter
from ringrift.ops.exports.output_file import check_output_path
from ringrift.ops.matches.plan import DEFAULT_SIMULATIONS, MatchPlan
from ringrift.ops.matches.session import play_plans
from ringrift.ops.matches.store import require_writable
from ringrift.ops.matches.summary import Outcome, format_outcome
from ringrift.ops.models import load_model
from ringrift.registry.references import is_model_reference
from ringrift.registry.registry import ModelRegistry
from ringrift.train.games.player import check_baseline
from ringrift.train.games.server_player import ServerError, check_server, parse_server_url
from ringrift.wire.job import Weights

DEFAULT_OPENINGS = 100
DEFAULT_SEQUENTIAL_OPENINGS = 10_000
MAX_OPENINGS = 100_000
"""Such a match measures about ±2 Elo, and takes up to a third of a results file's capacity."""
_MAX_SEED_CHARS = 64


@dataclass(frozen=True, slots=True)
class MatchRequest:
    """The matches to play. The fields are the options of `ringrift match`."""

    model: str
    against: Sequence[str]
    config: str | None = None
    openings: int | None = None
    simulations: int | None = None
    against_simulations: int | None = None
    move_ms: float | None = None
    sequential: float | None = None
    seed: str = "1"
    judge: str | None = None
    out: Path | None = None
    save_games: Path | None = None
    cores: int | None = None


def play_matches(
    request: MatchRequest, registry: ModelRegistry, reporter: Reporter
) -> tuple[str, list[Outcome]]:
    """Play the model against each opponent, and return the game configuration and the outcomes."""
    _check_numbers(request)
    _check_opponents(request)
    _check_outputs(request)
    cores = request.cores or detect_usable_cores()
    with tempfile.TemporaryDirectory() as temporary:
        plans = _plan_matches(request, registry, reporter, Path(temporary))
        outcomes = play_plans(plans, request.out, cores, reporter, request.save_games)
    for name, outcome in outcomes.items():
        reporter.info("\n".join(format_outcome(plans[name], outcome, name)))
    return next(iter(plans.values())).config, list(outcomes.values())


def _is_url(name: str) -> bool:
    return name.lower().startswith(("http://", "https://"))


def _is_model(name: str) -> bool:
    return not _is_url(name) and is_model_reference(name)


def _check_numbers(request: MatchRequest) -> None:
    """Reject the arguments that a job would reject, before any game starts."""
    if request.cores is not None and request.cores < 1:
        raise UserError(f"--cores must be at least 1, got {request.cores}.")
    if request.openings is not None and request.openings < 20:
        raise UserError(
            f"--openings must be at least 20 for a meaningful result, got {request.openings}."
        )
    if request.openings is not None and request.openings > MAX_OPENINGS:
        raise UserError(f"--openings must be at most {MAX_OPENINGS:,}, got {request.openings:,}.")
    budgets = {
        "--simulations": request.simulations,
        "--against-simulations": request.against_simulations,
    }
    for option, budget in budgets.items():
        if budget is not None and request.move_ms is not None:
            raise UserError(f"--move-ms gives both sides the same time, so remove {option}.")
        if budget and not 2 <= budget <= 4096:
            raise UserError(f"{option} must be from 2 to 4096, or 0 for no search, got {budget}.")
    if len(request.seed) > _MAX_SEED_CHARS:
        raise UserError(
            f"--seed must be at most {_MAX_SEED_CHARS} characters, got {len(request.seed)}."
        )


def _check_opponents(request: MatchRequest) -> None:
    with as_user_error(EngineError, ServerError, option="--against"):
        for name in request.against:
            if _is_url(name):
                parse_server_url(name)
            elif not _is_model(name):
                check_baseline(name)
    if request.against_simulations is not None and not any(map(_is_model, request.against)):
        raise UserError(
            "--against-simulations needs an opponent that is a model. A baseline has its own "
            "search, and a server takes its options from the URL, as in /move?simulations=256."
        )


def _check_outputs(request: MatchRequest) -> None:
    if request.out is not None:
        require_writable(request.out)
    if (path := request.save_games) is not None:
        if path.suffix.lower() != ".jsonl":
            raise UserError(f"--save-games: expected a file name ending in .jsonl, got {path}.")
        check_output_path(path, force=True)


def _plan_matches(
    request: MatchRequest, registry: ModelRegistry, reporter: Reporter, directory: Path
) -> dict[str, MatchPlan]:
    """Copy the models to `directory`, and return each match by the name of its opponent."""
    load = partial(load_model, registry, reporter=reporter, copy_to=directory, onnx=True)
    candidate, config = load("--model", request.model, request.config)
    judge = None if request.judge is None else load("--judge", request.judge, config)[0]
    simulations = DEFAULT_SIMULATIONS if request.simulations is None else request.simulations
    is_unequal = request.against_simulations not in (None, simulations)
    openings = DEFAULT_OPENINGS if request.sequential is None else DEFAULT_SEQUENTIAL_OPENINGS
    plans: dict[str, MatchPlan] = {}
    for name in request.against:
        opponent: Weights | str = name
        if _is_url(name):
            with as_user_error(ServerError, option="--against"):
                check_server(tables_for(Config.parse(config)), name)
            opponent = f"server-{hashlib.sha256(name.encode()).hexdigest()[:12]}-1"
        elif _is_model(name):
            opponent, _ = load("--against", name, config)
            if opponent.sha256 == candidate.sha256 and not is_unequal:
                raise UserError(
                    "--against: a model cannot be evaluated against itself, unless "
                    "--against-simulations gives it another budget."
                )
        plan = MatchPlan(
            config,
            candidate,
            opponent,
            request.openings or openings,
            simulations,
            request.seed,
            judge,
            opponent_simulations=request.against_simulations if _is_model(name) else None,
            move_ms=request.move_ms,
            sequential_elo=request.sequential,
            opponent_url=name if _is_url(name) else None,
            record_games=request.save_games is not None,
        )
        if plan in plans.values():
            reporter.note(f"--against: {name} repeats an opponent, which plays once.")
        else:
            plans[f"generation {name}" if name.isdigit() and len(name) < 4 else name] = plan
    return plans
