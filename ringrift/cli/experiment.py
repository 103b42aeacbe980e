"""`ringrift experiment`: test whether a change of settings trains a stronger model.

ringrift experiment --from builtin --variant pipeline.learning_rate=0.001 --out lr
"""

import os
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.shared.options import AsJson, Cores, flag, number, parse_config_name, positive
from ringrift.cli.shared.output import Console, json_result
from ringrift.cli.shared.paths import require_utf8
from ringrift.cli.shared.runs import RANDOM_WEIGHTS, Assignments, RunConfig, RunProfile, Start


def experiment(
    *,
    variant: Annotated[
        list[str],
        Parameter(
            help="Settings of one variant, as NAME=VALUE separated by spaces. Repeatable.",
        ),
    ],
    out: Annotated[Path, Parameter(help="Experiment directory.", validator=require_utf8)],
    start: Start = RANDOM_WEIGHTS,
    config: RunConfig = None,
    profile: RunProfile = None,
    assignments: Assignments = (),
    cpu_minutes: Annotated[float, positive("CPU time of each run.")] = 10.0,
    seeds: Annotated[int, number("Number of runs of the control and of each variant.", 3, 100)] = 4,
    openings: Annotated[
        int, number("Openings in each seed's match, each played from every seat.", 20, 100_000)
    ] = 200,
    move_ms: Annotated[float, positive("CPU time per move in the matches.", 10_000)] = 5.0,
    seed: Annotated[int, number("Random seed, for an independent repetition.", 0, 10**9)] = 0,
    cores: Cores = None,
    run: Annotated[
        int | None, Parameter(help="Train only the run with this number, as in a Slurm job array.")
    ] = None,
    dry_run: Annotated[bool, flag("Show the plan and the run numbers, and stop.")] = False,
    as_json: AsJson = False,
) -> None:
    """Test whether a change of settings trains a stronger model.

    Trains a control and each variant from the same model, for the same CPU time and with several
    seeds. Then plays each seed's last model against the control's, and prints the Elo difference
    with a 95% interval and a verdict. Run the same command to resume, or raise --seeds,
    --cpu-minutes or --openings to extend it. Exits 1 if a run fails.
    """
    from ringrift.base.limits import detect_usable_cores
    from ringrift.ops.experiments.design import ExperimentRequest
    from ringrift.ops.experiments.report import format_report
    from ringrift.ops.experiments.workflow import plan_experiment, run_experiment, train_one_run
    from ringrift.settings.assignments import parse_assignments

    request = ExperimentRequest(
        out=out.absolute(),
        start=start.model,
        config=None if config is None else parse_config_name(config, "--config"),
        profile=profile,
        env=dict(os.environ),
        assignments=parse_assignments(assignments),
        variants=[parse_assignments(each.split() or [each]) for each in variant],
        cpu_s=round(60 * cpu_minutes, 3),
        seeds=seeds,
        seed=seed,
        openings=openings,
        move_ms=move_ms,
        cores=cores or detect_usable_cores(),
    )
    with json_result(as_json) as result, start.open_registry() as registry, Console() as console:
        if dry_run:
            result["runs"] = [it.name for it in plan_experiment(request, registry, console).runs]
            return
        if run is not None:
            result["runs"] = [train_one_run(request, run, registry, console).name]
            return
        variants = result["variants"] = run_experiment(request, registry, console)
        console.info("\n".join(format_report(variants)))
    if any(each.verdict == "failed" for each in variants):
        raise SystemExit(1)
