"""`ringrift sim`: whole clusters in virtual time, with faults from a seed."""

import sys
import time
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from cyclopts import Parameter

from ringrift.cli.target import AsJson, fail, flag, number

if TYPE_CHECKING:
    from ringrift.node.sim.runner import Summary
    from ringrift.node.sim.simulation import Tier

_SECONDS_BETWEEN_LINES = 5.0


def sim(
    *,
    seeds: Annotated[int, number("How many seeds.", 1, 1_000_000)] = 100,
    first: Annotated[int, number("The first seed.", 0)] = 0,
    nodes: Annotated[int, number("Voters of each cluster.", 3, 7)] = 5,
    tier: Annotated[
        Literal["core", "driver"],
        Parameter(
            help="How much of a node is real: core is all that decides, driver also what drives it."
        ),
    ] = "core",
    jobs: Annotated[
        int | None, number("Processes; one for each core when not given.", 1, 1_024)
    ] = None,
    as_json: AsJson = False,
    replay: Annotated[
        int | None, number("Play this one seed and tell what happens in it.", 0)
    ] = None,
    verbose: Annotated[
        bool, flag("With --replay: tell of every message and every wish too.")
    ] = False,
) -> None:
    """Play seeds, and say what happened in them and which rules were broken."""
    if replay is not None:
        if as_json:
            fail("--json tells of many seeds; leave it out with --replay.", 2)
        _replay(tier, replay, nodes, verbose=verbose)
    if verbose:
        fail("--verbose needs the one seed that it is to tell of: --replay SEED.", 2)
    from ringrift.node.runtime.limits import usable_cores

    began = time.monotonic()
    summary = _play(tier, range(first, first + seeds), nodes, jobs or usable_cores())
    seconds = time.monotonic() - began
    if as_json:
        sys.stdout.write(_json(summary, nodes, tier, seconds) + "\n")
    else:
        sys.stdout.write("\n".join(_lines(summary, nodes, tier, seconds)) + "\n")
    raise SystemExit(1 if summary.failures or summary.coverage_gaps() else 0)


def _replay(tier: "Tier", seed: int, nodes: int, *, verbose: bool) -> None:
    from ringrift.node.sim.runner import run_seed

    outcome = run_seed(tier, seed, nodes, "verbose" if verbose else "plain")
    sys.stdout.write("\n".join(outcome.trace) + "\n")
    if outcome.violation is None:
        sys.stdout.write(f"Seed {seed} with {nodes} nodes breaks no rule.\n")
    raise SystemExit(0 if outcome.violation is None else 1)


def _play(tier: "Tier", seeds: range, nodes: int, jobs: int) -> "Summary":
    from concurrent.futures.process import BrokenProcessPool

    from ringrift.node.sim.runner import Summary, run_seeds

    summary = Summary()
    told = time.monotonic()
    try:
        for played in run_seeds(tier, seeds, nodes, jobs):
            summary.add(played)
            if time.monotonic() - told >= _SECONDS_BETWEEN_LINES:
                told = time.monotonic()
                done, broken = len(summary.coverage), len(summary.failures)
                print(f"  {done} of {len(seeds)} seeds, {broken} broken", file=sys.stderr)
    except BrokenProcessPool:
        fail("One of the processes was killed, maybe for want of memory; try fewer --jobs.", 1)
    return summary


def _lines(summary: "Summary", nodes: int, tier: str, seconds: float) -> list[str]:
    head = (
        f"{len(summary.coverage)} seeds of the {tier} tier with {nodes} nodes in {seconds:.1f} s, "
        f"{summary.speedup:.0f} times real time a core: {len(summary.failures) or 'none'} broke a rule"
    )
    lines = [
        head,
        *(f"  {line}" for line in summary.format_counts()),
        *(f"Too little happened: {sentence}" for sentence in summary.coverage_gaps()),
    ]
    lines += [f"Seed {outcome.seed}: {outcome.violation}" for outcome in summary.failures]
    if summary.failures:
        seed = summary.failures[0].seed
        which = "" if tier == "core" else f" --tier {tier}"
        lines.append(
            f"Replay the first with `ringrift sim --replay {seed} --nodes {nodes}{which}`."
        )
    return lines


def _json(summary: "Summary", nodes: int, tier: str, seconds: float) -> str:
    broken = [
        {"seed": o.seed, "rule": v.rule, "node": v.node, "at_s": v.at, "text": v.text}
        for o in summary.failures
        if (v := o.violation) is not None
    ]
    facts = {
        "tier": tier,
        "nodes": nodes,
        "seeds": len(summary.coverage),
        "seconds": round(seconds, 3),
        "pace": round(summary.speedup, 1),
        "counts": summary.totals(),
        "missing": summary.coverage_gaps(),
        "broken": broken,
    }
    return msgspec.json.encode(facts).decode()
