"""Play each variant's last models against the control's, at equal time per move."""

from collections.abc import Mapping
from statistics import fmean

from ringrift.ops import Reporter
from ringrift.ops.experiments.design import Arm, Design, Run
from ringrift.ops.experiments.report import VariantResult
from ringrift.ops.learn.result import RunResult, read_result
from ringrift.ops.matches.plan import MatchPlan
from ringrift.ops.matches.session import play_plans
from ringrift.stats.comparison import combine_seeds
from ringrift.wire.job import Weights

MATCHES_DIRECTORY = "matches"


def compare_arms(
    design: Design, failures: Mapping[int, str], reporter: Reporter
) -> list[VariantResult]:
    """Return each variant's result. `failures` has the reason of each failed run, by number."""
    control, *variants = design.arms
    results = {run.number: _read(run) for run in design.runs if run.number not in failures}
    problems = {arm.name: _find_problem(design, arm, results, failures) for arm in design.arms}
    playable = [arm for arm in variants if not (problems[arm.name] or problems[control.name])]
    plans = {
        run.name: _plan_match(design, run, results[run.number], results[opponent.number])
        for arm in playable
        for run, opponent in zip(design.list_runs(arm), design.list_runs(control), strict=True)
    }
    out = design.request.out / MATCHES_DIRECTORY
    played = play_plans(plans, out, design.request.cores, reporter)

    def summarize(arm: Arm) -> VariantResult:
        facts = (arm.name, arm.describe(), arm.changes, arm.control)
        if problem := problems[arm.name] or problems[control.name]:
            return VariantResult(*facts, "failed", failure=problem)
        runs = design.list_runs(arm)
        differences = [played[run.name].difference for run in runs]
        comparison = combine_seeds(differences)
        return VariantResult(
            *facts,
            comparison.verdict,
            comparison,
            seed_elos=tuple(each.elo for each in differences),
            cpu_seconds=_average_cpu_s(runs, results),
            control_cpu_seconds=_average_cpu_s(design.list_runs(control), results),
            models=tuple(plans[run.name].candidate.path for run in runs),
        )

    return list(map(summarize, variants))


def _read(run: Run) -> RunResult:
    record = run.directory.read()
    assert record is not None, run
    return read_result(run.directory, record)


def _find_problem(
    design: Design, arm: Arm, results: Mapping[int, RunResult], failures: Mapping[int, str]
) -> str | None:
    """Return why an arm has no result. Its other seeds alone would flatter it."""
    for run in design.list_runs(arm):
        if run.number in failures:
            return f"{run.name} failed: {failures[run.number]}"
        newest = results[run.number].newest
        if newest is None or not newest.is_trained:
            return f"{run.name} trained no model in its time. Raise --cpu-minutes."
    return None


def _plan_match(design: Design, run: Run, variant: RunResult, control: RunResult) -> MatchPlan:
    """Use the newest models. A champion would hide a harmful change behind the starting model."""
    assert variant.newest is not None and control.newest is not None
    return MatchPlan(
        design.config,
        Weights(variant.newest.sha256, variant.newest.path),
        Weights(control.newest.sha256, control.newest.path),
        design.request.openings,
        seed=str(run.request.seed),
        move_ms=design.request.move_ms,
    )


def _average_cpu_s(runs: list[Run], results: Mapping[int, RunResult]) -> float:
    return fmean(results[run.number].cpu_seconds for run in runs)
