"""`ringrift sim`: deterministic cluster simulation with virtual time and fault injection.

ringrift sim --seeds 100 --nodes 5
ringrift sim --tier pipeline --seeds 1 --nodes 50 --hours 48
ringrift sim --tier pipeline --seeds 1 --hardware fleet
"""

import sys
import time
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import msgspec
from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, flag, number
from ringrift.cli.shared.output import Console

if TYPE_CHECKING:
    from ringrift.sim.runner import Hardware, Summary
    from ringrift.sim.simulation import Tier

_DEFAULT_VOTERS, _MAX_VOTERS = 5, 7


class _Setup(NamedTuple):
    """The options that determine a run, together with its seed."""

    tier: Tier
    nodes: int | None
    hours: int
    hardware: Hardware | None = None


def sim(
    *,
    seeds: Annotated[int, number("Number of seeds to run.", 1, 1_000_000)] = 100,
    first: Annotated[int, number("First seed.", 0)] = 0,
    nodes: Annotated[
        int | None,
        number(
            "Number of nodes in each cluster: 3 to 7 voters, by default 5. In the pipeline tier, "
            "three voters and the workers, by default a number that depends on the seed.",
            3,
            200,
        ),
    ] = None,
    tier: Annotated[
        Literal["core", "driver", "pipeline"],
        Parameter(
            help="Code to simulate: core runs the state machines; driver adds their I/O drivers; "
            "pipeline runs the controllers and panels with modeled jobs, but without Raft."
        ),
    ] = "core",
    hours: Annotated[
        int | None, number("Simulated hours per seed in the pipeline tier. Default: 3.", 1, 720)
    ] = None,
    hardware: Annotated[
        str | None,
        Parameter(
            help="In the pipeline tier, train on modeled hosts and report their use: "
            "h100, fleet (19 GPUs), random (drawn from each seed), or a list such as "
            "gpu:16,slow-gpu:8,2xcpu:32. Add game configurations to train only those."
        ),
    ] = None,
    age_days: Annotated[
        int, number("With --hardware, the days of games that the cluster starts with.", 0, 365)
    ] = 0,
    jobs: Annotated[
        int | None, number("Number of processes. Default: one per core.", 1, 1_024)
    ] = None,
    as_json: AsJson = False,
    replay: Annotated[int | None, number("Run only this seed and print its trace.", 0)] = None,
    verbose: Annotated[bool, flag("With --replay, also trace every message and request.")] = False,
) -> None:
    """Simulate clusters with injected faults and check invariants.

    Exits 1 if an invariant is violated or fault coverage is insufficient. `ringrift sim --replay
    SEED --nodes 5` prints the trace of one seed.
    """
    setup = _validate_setup(tier, nodes, hours)
    if hardware is not None:
        from ringrift.sim.pipeline.hardware.fleets import parse_shape
        from ringrift.sim.runner import Hardware

        hardware = hardware.replace(" ", "")
        parse_shape(hardware, first)  # Report a mistake once, instead of for every seed.
        if tier != "pipeline" or nodes is not None:
            raise UserError("--hardware requires --tier pipeline, and cannot be used with --nodes.")
        setup = setup._replace(hardware=Hardware(hardware, age_days))
    elif age_days:
        raise UserError("--age-days requires --hardware.")
    if replay is not None:
        if as_json:
            raise UserError("--json cannot be combined with --replay.")
        _replay(setup, replay, verbose=verbose)
    if verbose:
        raise UserError("--verbose requires --replay SEED.")
    from ringrift.base.limits import detect_usable_cores

    started = time.monotonic()
    summary = _run_campaign(setup, range(first, first + seeds), jobs or detect_usable_cores())
    seconds = time.monotonic() - started
    if as_json:
        sys.stdout.write(_format_json(summary, setup, seconds) + "\n")
    else:
        sys.stdout.write("\n".join(_format_summary(summary, setup, seconds)) + "\n")
    has_failed = summary.failures or summary.coverage_gaps() or summary.find_rate_violations()
    raise SystemExit(1 if has_failed else 0)


def _validate_setup(tier: Tier, nodes: int | None, hours: int | None) -> _Setup:
    from ringrift.sim.pipeline.plan import DEFAULT_HOURS, VOTERS

    if tier == "pipeline":
        if nodes is not None and nodes <= VOTERS:
            raise UserError(
                f"--tier pipeline needs a worker besides its {VOTERS} voters. Raise --nodes."
            )
        return _Setup(tier, nodes, hours or DEFAULT_HOURS)
    if hours is not None:
        raise UserError("--hours requires --tier pipeline.")
    if nodes is not None and nodes > _MAX_VOTERS:
        raise UserError(f"--nodes must be at most {_MAX_VOTERS} in the {tier} tier, got {nodes}.")
    return _Setup(tier, nodes or _DEFAULT_VOTERS, DEFAULT_HOURS)


def _replay(setup: _Setup, seed: int, *, verbose: bool) -> None:
    from ringrift.sim.runner import run_seed

    outcome = run_seed(
        setup.tier,
        seed,
        setup.nodes,
        "verbose" if verbose else "plain",
        setup.hours,
        setup.hardware,
    )
    sys.stdout.write("\n".join(outcome.trace) + "\n")
    if outcome.violation is None:
        sys.stdout.write(f"Seed {seed} with {outcome.size} nodes passed.\n")
    raise SystemExit(0 if outcome.violation is None else 1)


def _run_campaign(setup: _Setup, seeds: range, jobs: int) -> Summary:
    from concurrent.futures.process import BrokenProcessPool

    from ringrift.sim.runner import Summary, run_seeds

    summary = Summary()
    try:
        with Console() as console:
            for result in run_seeds(
                setup.tier, seeds, setup.nodes, jobs, setup.hours, setup.hardware
            ):
                summary.add(result)
                failures = len(summary.failures)
                console.progress(f"{summary.seeds} of {len(seeds)} seeds, {failures} failed")
    except BrokenProcessPool:
        raise UserError(
            "A simulation process was killed, possibly because memory ran out. Try fewer --jobs.",
            exit_code=1,
        ) from None
    return summary


def _format_summary(summary: Summary, setup: _Setup, seconds: float) -> list[str]:
    size = "" if setup.nodes is None else f" with {setup.nodes} nodes"
    head = (
        f"{summary.seeds} seeds of the {setup.tier} tier{size} in {seconds:.1f} s, "
        f"{summary.speedup:.0f}x real time per core: {len(summary.failures) or 'none'} failed"
    )
    lines = [
        head,
        *(f"  {line}" for line in summary.format_counts()),
        *(f"Insufficient coverage: {gap}" for gap in summary.coverage_gaps()),
        *(f"All seeds: {text}" for text in summary.find_rate_violations()),
    ]
    lines += [f"Seed {outcome.seed}: {outcome.violation}" for outcome in summary.failures]
    if summary.failures:
        options = [f"--replay {summary.failures[0].seed}"]
        options += [] if setup.nodes is None else [f"--nodes {setup.nodes}"]
        options += [] if setup.tier == "core" else [f"--tier {setup.tier}"]
        options += [f"--hours {setup.hours}"] if setup.tier == "pipeline" else []
        if setup.hardware is not None:
            options += [f"--hardware {setup.hardware.fleet} --age-days {setup.hardware.age_days}"]
        lines.append(f"Replay the first with `ringrift sim {' '.join(options)}`.")
    return lines


def _format_json(summary: Summary, setup: _Setup, seconds: float) -> str:
    failures = [
        {
            "seed": o.seed,
            "invariant": v.rule,
            "node": v.node,
            "at_s": v.at,
            "text": v.text,
        }
        for o in summary.failures
        if (v := o.violation) is not None
    ]
    report: dict[str, object] = {
        "tier": setup.tier,
        "nodes": setup.nodes,
        "seeds": summary.seeds,
        "seconds": round(seconds, 3),
        "pace": round(summary.speedup, 1),
        "counts": summary.totals(),
        "missing": summary.coverage_gaps(),
        "broken": failures,
    }
    if summary.pipeline is not None:
        report["hours"] = setup.hours
        report["applied"] = dict(sorted(summary.pipeline.applied.items()))
        report["not_applied"] = summary.pipeline.list_unapplied()
        report["hardware"] = summary.pipeline.hardware
        report["rate_violations"] = summary.find_rate_violations()
    return msgspec.json.encode(report).decode()
