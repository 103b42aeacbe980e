"""`ringrift match`: evaluate a model in fixed-length matches.

ringrift match --model champion.safetensors --against heuristic-2 --out results
ringrift match --model hex8_2p:champion --against 3
"""

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.shared.options import MODEL_HELP, AsJson, ModelName, parse_config_name
from ringrift.cli.shared.output import Console, json_result
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry


def match(
    *,
    model: Annotated[ModelName, Parameter(help=f"Model to evaluate: {MODEL_HELP}.")],
    against: Annotated[
        list[ModelName],
        Parameter(
            help="Opponent: a baseline, or a model as for --model. Repeatable.",
        ),
    ],
    config: Annotated[
        str | None, Parameter(help="Game configuration. Default: the model's.")
    ] = None,
    openings: Annotated[
        int, Parameter(help="Number of openings, each played in every seat rotation.")
    ] = 100,
    simulations: Annotated[
        int, Parameter(help="Search simulations per move. 0 uses the policy without search.")
    ] = 64,
    seed: Annotated[str, Parameter(help="Random seed for the openings.")] = "1",
    judge: Annotated[
        ModelName | None,
        Parameter(help="Redraw openings that this model finds unbalanced, up to 1,000 times each."),
    ] = None,
    out: Annotated[
        Path | None, Parameter(help="Save raw results in matches.jsonl in this directory.")
    ] = None,
    cores: Annotated[
        int | None, Parameter(help="Number of CPU cores to use. Default: all available.")
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Evaluate a model against baselines or other models.

    Plays a fixed number of games and prints each score with a 95% confidence interval. With
    --out, run the same command to resume a stopped match, or raise --openings to extend it.
    """
    from ringrift.ops.match import MatchRequest, play_matches

    config = None if config is None else parse_config_name(config, "--config")
    request = MatchRequest(model, against, config, openings, simulations, seed, judge, out, cores)
    with json_result(as_json) as result, open_registry(target) as registry:
        config, scores = play_matches(request, registry, Console())
        result.update(config=config, matches=scores)
