"""`ringrift match`: play a model against opponents, and give a verdict on each.

ringrift match --model champion.safetensors --against heuristic-2 --out results
ringrift match --model hex8_2p:champion --against 3
ringrift match --model latest --against builtin --move-ms 5 --sequential 20
"""

import os
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.shared.options import MODEL_HELP, AsJson, ModelName, parse_config_name, positive
from ringrift.cli.shared.output import Console, json_result
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry


def match(
    *,
    model: Annotated[ModelName, Parameter(help=f"Model to evaluate: {MODEL_HELP}.")],
    against: Annotated[
        list[ModelName],
        Parameter(
            help="Opponent: a baseline such as random-1 or heuristic-2, a model as for --model, or "
            "a move server's URL. Repeatable.",
            show_choices=False,
        ),
    ],
    config: Annotated[
        str | None, Parameter(help="Game configuration. Default: the model's.")
    ] = None,
    openings: Annotated[
        int | None,
        Parameter(
            help="Number of openings, each played in every seat rotation. Default: 100, or at most "
            "10,000 with --sequential."
        ),
    ] = None,
    simulations: Annotated[
        int | None,
        Parameter(
            help="Search simulations per move. 0 uses the policy without search. Default: 64."
        ),
    ] = None,
    against_simulations: Annotated[
        int | None, Parameter(help="Simulations of an opposing model. Default: --simulations.")
    ] = None,
    move_ms: Annotated[
        float | None,
        positive("Give each model this CPU time per move, with the served search.", 10_000),
    ] = None,
    sequential: Annotated[
        float | None,
        positive("Stop once a test decides between a gain of this many Elo and none.", 1000),
    ] = None,
    seed: Annotated[str, Parameter(help="Random seed for the openings.")] = "1",
    judge: Annotated[
        ModelName | None,
        Parameter(help="Redraw openings that this model finds unbalanced, up to 1,000 times each."),
    ] = None,
    out: Annotated[
        Path | None, Parameter(help="Save raw results in matches.jsonl in this directory.")
    ] = None,
    save_games: Annotated[
        Path | None, Parameter(help="Save the games in this .jsonl file, for `play --load`.")
    ] = None,
    cores: Annotated[
        int | None, Parameter(help="Number of CPU cores to use. Default: all available.")
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Evaluate a model against baselines, other models or a move server.

    Prints the score, the results by seat and victory type, and the Elo difference with a 95%
    interval and a verdict. With --out, run the same command to resume a stopped match, or raise
    --openings to extend it.
    """
    from ringrift.ops.matches.workflow import MatchRequest, play_matches
    from ringrift.settings.variables import explain_unused_variables

    if unused := explain_unused_variables(os.environ, "match"):
        Console().warn(unused)
    request = MatchRequest(
        model=model,
        against=against,
        config=None if config is None else parse_config_name(config, "--config"),
        openings=openings,
        simulations=simulations,
        against_simulations=against_simulations,
        move_ms=move_ms,
        sequential=sequential,
        seed=seed,
        judge=judge,
        out=out,
        save_games=save_games,
        cores=cores,
    )
    with json_result(as_json) as result, open_registry(target) as registry, Console() as console:
        result["config"], outcomes = play_matches(request, registry, console)
        result["matches"] = [score for each in outcomes for score in each.scores]
        result["verdicts"] = [each.verdict for each in outcomes]
