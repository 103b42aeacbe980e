"""`ringrift sim`: deterministic cluster simulation with virtual time and fault injection."""

import sys
import time
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from cyclopts import Parameter

from ringrift.cli.target import AsJson, fail, flag, number

if TYPE_CHECKING:
    from ringrift.node.sim.runner import Summary
    from ringrift.node.sim.simulation import Tier

_PROGRESS_INTERVAL_S = 5.0


def sim(
    *,
    seeds: Annotated[int, number("Number of seeds to run.", 1, 1_000_000)] = 100,
    first: Annotated[int, number("First seed.", 0)] = 0,
    nodes: Annotated[int, number("Number of voters in each cluster.", 3, 7)] = 5,
    tier: Annotated[
        Literal["core", "driver"],
        Parameter(
            help="Code to simulate: core runs the state machines; driver adds their I/O drivers."
        ),
    ] = "core",
    jobs: Annotated[
        int | None, number("Number of processes. Default: one per core.", 1, 1_024)
    ] = None,
    as_json: AsJson = False,
    replay: Annotated[int | None, number("Run only this seed and print its trace.", 0)] = None,
    verbose: Annotated[bool, flag("With --replay, also trace every message and request.")] = False,
) -> None:
    """Run simulations and report coverage and invariant violations."""
    if replay is not None:
        if as_json:
            fail("--json cannot be combined with --replay.", 2)
        _replay(tier, replay, nodes, verbose=verbose)
    if verbose:
        fail("--verbose requires --replay SEED.", 2)
    from ringrift.node.runtime.limits import detect_usable_cores

    started = time.monotonic()
    summary = _run_campaign(tier, range(first, first + seeds), nodes, jobs or detect_usable_cores())
    seconds = time.monotonic() - started
    if as_json:
        sys.stdout.write(_format_json(summary, nodes, tier, seconds) + "\n")
    else:
        sys.stdout.write("\n".join(_format_summary(summary, nodes, tier, seconds)) + "\n")
    raise SystemExit(1 if summary.failures or summary.coverage_gaps() else 0)


def _replay(tier: "Tier", seed: int, nodes: int, *, verbose: bool) -> None:
    from ringrift.node.sim.runner import run_seed

    outcome = run_seed(tier, seed, nodes, "verbose" if verbose else "plain")
    sys.stdout.write("\n".join(outcome.trace) + "\n")
    if outcome.violation is None:
        sys.stdout.write(f"Seed {seed} with {nodes} nodes passed.\n")
    raise SystemExit(0 if outcome.violation is None else 1)


def _run_campaign(tier: "Tier", seeds: range, nodes: int, jobs: int) -> "Summary":
    from concurrent.futures.process import BrokenProcessPool

    from ringrift.node.sim.runner import Summary, run_seeds

    summary = Summary()
    last_report = time.monotonic()
    try:
        for result in run_seeds(tier, seeds, nodes, jobs):
            summary.add(result)
            if time.monotonic() - last_report >= _PROGRESS_INTERVAL_S:
                last_report = time.monotonic()
                done, failures = len(summary.coverage), len(summary.failures)
                print(f"  {done} of {len(seeds)} seeds, {failures} failed", file=sys.stderr)
    except BrokenProcessPool:
        fail(
            "A simulation process was killed, possibly because memory ran out. Try fewer --jobs.", 1
        )
    return summary


def _format_summary(summary: "Summary", nodes: int, tier: str, seconds: float) -> list[str]:
    head = (
        f"{len(summary.coverage)} seeds of the {tier} tier with {nodes} nodes in {seconds:.1f} s, "
        f"{summary.speedup:.0f}x real time per core: {len(summary.failures) or 'none'} failed"
    )
    lines = [
        head,
        *(f"  {line}" for line in summary.format_counts()),
        *(f"Insufficient coverage: {gap}" for gap in summary.coverage_gaps()),
    ]
    lines += [f"Seed {outcome.seed}: {outcome.violation}" for outcome in summary.failures]
    if summary.failures:
        seed = summary.failures[0].seed
        tier_option = "" if tier == "core" else f" --tier {tier}"
        lines.append(
            f"Replay the first with `ringrift sim --replay {seed} --nodes {nodes}{tier_option}`."
        )
    return lines


def _format_json(summary: "Summary", nodes: int, tier: str, seconds: float) -> str:
    from ringrift.node.sim.checkers.rules import RELEASED_NAMES

    failures = [
        {
            "seed": o.seed,
            "invariant": v.rule,
            "rule": RELEASED_NAMES.get(v.rule, v.rule),
            "node": v.node,
            "at_s": v.at,
            "text": v.text,
        }
        for o in summary.failures
        if (v := o.violation) is not None
    ]
    report = {
        "tier": tier,
        "nodes": nodes,
        "seeds": len(summary.coverage),
        "seconds": round(seconds, 3),
        "pace": round(summary.speedup, 1),
        "counts": summary.totals(),
        "missing": summary.coverage_gaps(),
        "broken": failures,
    }
    return msgspec.json.encode(report).decode()
