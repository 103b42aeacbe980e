"""Choose each configuration's self-play model, and a smaller one for nodes without a GPU.

Self-play uses the newest model that is not significantly worse than its track's reference, or than
the random baseline if there is none. An untested model is assessed by its nearest tested ancestor.
CPUs play the main track or the CPU champion's, and GPUs the GPU track. An imported or transferred
reference keeps playing until a successor has scored at least even against it. Models stored only on
unreachable nodes are skipped.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet

from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.devices import has_gpu_node
from ringrift.cluster.pipeline.cluster.tracks import architectures_differ, find_track, is_gpu_model
from ringrift.cluster.pipeline.models.titles import (
    find_holder,
    find_reference,
    is_replaced_by_import,
)
from ringrift.cluster.state.commands import Command, SetGenerator
from ringrift.cluster.state.models import ConfigRow, Model, is_trusted, list_eligible_models
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION
from ringrift.cluster.state.work import MAIN_TRACK, EvaluationOutcome
from ringrift.stats.promotion import RANDOM, is_eligible_for_selfplay
from ringrift.stats.scores import Score

MIN_PROOF_OPENINGS = 50
"""The shortest match in which an even score counts. A model 70 Elo weaker rarely reaches one."""


def choose_selfplay_models(
    state: ClusterState, unreachable: AbstractSet[str] = frozenset()
) -> list[Command]:
    """Return commands that update the self-play models. If no model qualifies, nothing changes."""
    commands: list[Command] = []
    available = sorted(
        (state.models.rows[sha256] for sha256 in state.available_models(unreachable)),
        key=lambda model: (model.generation, model.sha256),
    )
    for config in sorted(state.configs.rows):
        row = state.configs.rows[config]
        models = [model for model in available if model.config == config]
        chosen, for_cpus = _choose_for_hardware(state, row, models, unreachable)
        cpu_model = UNSET if for_cpus is None else for_cpus.sha256
        if chosen is not None and (chosen.sha256, cpu_model) != (row.generator, row.cpu_generator):
            reason = f"generation {chosen.generation} is the newest eligible model"
            commands.append(
                SetGenerator(config=config, model=chosen.sha256, reason=reason, cpu_model=cpu_model)
            )
    return commands


def _choose_for_hardware(
    state: ClusterState, row: ConfigRow, models: list[Model], unreachable: AbstractSet[str]
) -> tuple[Model | None, Model | None]:
    """Return the self-play model and, if that needs a GPU, the model for the other nodes."""
    large = [model for model in models if is_gpu_model(state, model)]
    small = list_eligible_models([model for model in models if model not in large], row)
    served = find_holder(state, row.name, CPU_CHAMPION)
    tracks = {MAIN_TRACK, MAIN_TRACK if served is None else find_track(state, served)}
    preferred = [model for model in small if find_track(state, model) in tracks]
    for_cpus = _find_newest_eligible(state, row, preferred or small)
    if not large or (for_cpus is not None and not has_gpu_node(state, "selfplay", unreachable)):
        return for_cpus, None
    large = [model for model in large if not is_replaced_by_import(state, model)]
    for_gpus = _find_newest_eligible(state, row, list_eligible_models(large, row))
    return (for_cpus, None) if for_gpus is None else (for_gpus, for_cpus)


def _find_newest_eligible(
    state: ClusterState, row: ConfigRow, models: Sequence[Model]
) -> Model | None:
    is_proven: dict[str, bool] = {}
    for model in reversed(models):
        reference = find_reference(state, model)
        if reference is None:
            # Early models improve so quickly that a model's result says little about its children.
            if is_eligible_for_selfplay(_get_score(model, RANDOM)):
                return model
            continue
        if _succeeds_import(state, model, reference):
            if reference.sha256 not in is_proven:
                is_proven[reference.sha256] = _has_proven_successor(state, row, reference)
            if not is_proven[reference.sha256]:
                continue
        if not _is_line_worse(state, model, reference):
            return model
    return None


def _succeeds_import(state: ClusterState, model: Model, reference: Model) -> bool:
    return (
        reference.is_seed
        and model.generation > reference.generation
        and find_track(state, model) == find_track(state, reference)
    )


def _is_line_worse(state: ClusterState, model: Model, reference: Model) -> bool:
    """Return whether a model or, if it is untested, its nearest tested ancestor lost clearly.

    Another architecture is tested less often, so its results against former holders count too. If
    it has none, it must descend from a trained model.
    """
    is_other = architectures_differ(model, reference)
    for ancestor in state.models.iter_lineage(model):
        score = _get_score(ancestor, reference.sha256)
        if score is None and is_other:
            if architectures_differ(ancestor, model):
                return False
            opponents = (name for name in ancestor.matches if name in state.models.rows)
            score = next((_get_score(ancestor, name) for name in opponents), None)
        if score is not None:
            return not is_eligible_for_selfplay(score)
        if ancestor.generation <= reference.generation and not is_other:
            break
    return is_other


def _has_proven_successor(state: ClusterState, row: ConfigRow, champion: Model) -> bool:
    """Return whether a later model of the champion's track has scored at least even against it."""
    for model in state.models.newest_first(champion.config):
        if model.generation <= champion.generation:
            break
        match = model.matches.get(champion.sha256)
        if (
            match is not None
            and sum(match.histogram) >= MIN_PROOF_OPENINGS
            and _is_at_least_even(match)
            and is_trusted(model, row.champion)
            and not row.supersedes(model)
            and find_track(state, model) == find_track(state, champion)
        ):
            return True
    return False


def _is_at_least_even(match: EvaluationOutcome) -> bool:
    wins = sum(won * openings for won, openings in enumerate(match.histogram))
    return wins >= sum(match.histogram)  # An even score is one win per opening.


def _get_score(model: Model, opponent: str) -> Score | None:
    match = model.matches.get(opponent)
    return match and Score(match.histogram, match.distinct_openings, match.distinct_games)
