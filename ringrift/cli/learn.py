"""`ringrift learn`: run a standalone node from a starting model until a limit.

ringrift learn --config hex8_2p --minutes 60
ringrift learn --from builtin --set pipeline.learning_rate=0.001 --cpu-minutes 30 --out run
"""

import os
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from ringrift.cli.shared.options import Cores, number, parse_config_name, positive
from ringrift.cli.shared.output import Console, print_json
from ringrift.cli.shared.paths import require_utf8
from ringrift.cli.shared.runs import RANDOM_WEIGHTS, Assignments, RunConfig, RunProfile, Start


def learn(
    *,
    config: RunConfig = None,
    out: Annotated[
        Path | None,
        Parameter(
            help="Run directory. Default: ringrift/learn/CONFIG in $XDG_DATA_HOME or "
            "~/.local/share.",
            validator=require_utf8,
        ),
    ] = None,
    start: Start = RANDOM_WEIGHTS,
    profile: RunProfile = None,
    assignments: Assignments = (),
    cpu_minutes: Annotated[
        float | None, positive("Stop after this much CPU time in jobs, in total.")
    ] = None,
    games: Annotated[int | None, number("Stop after this many games, in total.", 1)] = None,
    minutes: Annotated[
        float | None,
        positive("Total time limit, including time before a resume. Default: no limit."),
    ] = None,
    once: Annotated[bool, Parameter(help="Stop after one training job.")] = False,
    seed: Annotated[
        int | None, Parameter(help="Random seed. Fixed once the run has started. Default: 0.")
    ] = None,
    learning_rate: Annotated[
        float | None, Parameter(help="Learning rate. Use 0 for a control run that does not learn.")
    ] = None,
    warm_start: Annotated[
        Literal["heuristic", "heuristic-2", "heuristic-3"] | None,
        Parameter(
            help="Start by training on games played by this baseline. heuristic means "
            "heuristic-3, which is slow on large boards."
        ),
    ] = None,
    cores: Cores = None,
    json: Annotated[
        bool, Parameter(help="Print each event, and then the result, as a line of JSON.")
    ] = False,
) -> None:
    """Train one game configuration on this machine.

    Runs a standalone node without ports, from random weights or from a model, and ends by naming
    its best model. With --cpu-minutes or --games, it first trains on its last games. Ctrl-C stops
    it and saves unfinished games. Run it again with the same --out to resume.
    """
    from ringrift.ops.learn.directory import Limits
    from ringrift.ops.learn.prepare import RunRequest
    from ringrift.ops.learn.result import format_result
    from ringrift.ops.learn.workflow import run_learn
    from ringrift.settings.assignments import parse_assignments

    shorthands = {
        "pipeline.learning_rate": learning_rate,
        "pipeline.warm_start": "heuristic-3" if warm_start == "heuristic" else warm_start,
        "worker.slots": cores,
    }
    texts = [f"{name}={value}" for name, value in shorthands.items() if value is not None]
    config = None if config is None else parse_config_name(config, "--config")
    request = RunRequest(
        config, seed, profile, dict(os.environ), parse_assignments([*assignments, *texts])
    )
    limits = Limits(minutes and 60 * minutes, cpu_minutes and round(60 * cpu_minutes, 3), games)
    print_line = print_json if json else print

    def show(item: object) -> None:
        print_line(item)
        print(end="", flush=True)

    with start.open_registry() as registry, Console() as console:
        result = run_learn(
            request, start.model, out, limits, registry, console, show, once=once, as_events=json
        )
    print_line(result if json else "\n".join(format_result(result)))
