"""`ringrift match` and `ringrift results`: fixed-length matches and reproducible statistics."""

import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.build import PACKAGE, source_commit
from ringrift.cli.json_result import json_result
from ringrift.cli.shared.models import MODEL_HELP, ModelName, load_model
from ringrift.cli.shared.target import LOCAL_NODE, AsJson, Target, fail, print_json
from ringrift.wire.job import EvaluationDone, Weights
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.ops.match_runner import MatchPlan, MatchRunner
    from ringrift.train.stats.results import MetricComparison

_MAX_SEED_CHARS = 64


@dataclass(frozen=True, slots=True)
class _Score:
    """The model's score with its 95% bounds or, in a `reverse` match, the opponent's score."""

    model: str
    opponent: str
    reverse: bool
    score: float
    low: float
    high: float
    games: int
    distinct_openings: int
    distinct_games: int
    core_seconds: float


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
        ModelName | None, Parameter(help="Model used to filter out unbalanced openings.")
    ] = None,
    out: Annotated[
        Path | None, Parameter(help="Append raw results to matches.jsonl in this directory.")
    ] = None,
    cores: Annotated[
        int | None, Parameter(help="Number of CPU cores to use. Default: all available.")
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Play matches and print each score with a 95% confidence interval over openings."""
    from ringrift.engine.config import Config, EngineError
    from ringrift.node.runtime.clock import AwakeClock
    from ringrift.node.runtime.limits import detect_usable_cores
    from ringrift.ops.match_runner import MatchError, MatchPlan, MatchRunner
    from ringrift.train.stats.results import ResultsError

    if cores is not None and cores < 1:
        fail(f"--cores must be at least 1, got {cores}.", 2)
    _validate_options(openings, simulations, seed, against)
    try:
        config = None if config is None else Config.parse(config.lower()).name
    except EngineError as error:
        fail(f"--config: {error}", 2)
    if out is not None:
        _require_writable(out)
    candidate, config = load_model("--model", model, config, target)
    opening_filter = None if judge is None else load_model("--judge", judge, config, target)[0]
    plans: list[MatchPlan] = []
    names: list[str] = []
    for name in against:
        opponent = _resolve_opponent(name, candidate, config, target)
        seatings = expand_seatings(
            MatchPlan(config, candidate, opponent, openings, simulations, seed, opening_filter)
        )
        plans += seatings
        label = f"generation {name}" if name.isdigit() and len(name) < 4 else name
        names += [f"{label} alone" if each.reverse else label for each in seatings]
    counts = dict.fromkeys(range(len(plans)), 0)
    scores: dict[int, _Score] = {}

    def on_progress(number: int, games: int) -> None:
        if games // 20 > counts[number] // 20:
            counts[number] = games
            print(f"{names[number]}: {games} games", flush=True)

    def on_result(number: int, result: EvaluationDone) -> None:
        scores[number] = _build_score(plans[number], result)
        _print_score(scores[number], names[number])
        if out is not None:
            try:
                save_result(out, plans[number], result)
            except (ResultsError, OSError) as error:
                raise MatchError(f"--out: cannot save the result ({error}).") from error

    with json_result(as_json) as summary, tempfile.TemporaryDirectory() as directory:
        _run_matches(
            MatchRunner(
                Path(directory),
                cores or detect_usable_cores(),
                AwakeClock(),
                on_progress,
                on_result,
            ),
            plans,
        )
        summary.update(config=config, matches=[scores[number] for number in sorted(scores)])


def _resolve_opponent(name: str, candidate: Weights, config: str, target: Target) -> Weights | str:
    from ringrift.registry import is_model_reference

    if not is_model_reference(name):
        return name
    opponent, _ = load_model("--against", name, config, target)
    if opponent.sha256 == candidate.sha256:
        fail("--against: a model cannot be evaluated against itself.", 2)
    return opponent


def _run_matches(matches: "MatchRunner", plans: "list[MatchPlan]") -> None:
    """Run all matches. Exit with code 1 if a match fails or is interrupted."""
    import trio

    from ringrift.node.runtime.clock import EventLoopClock
    from ringrift.ops.match_runner import MatchError

    problem: str | None = None
    try:
        trio.run(matches.play, plans, clock=EventLoopClock())
    except* KeyboardInterrupt:
        problem = "Interrupted; unfinished matches were discarded."
    except* MatchError as errors:
        problem = " ".join(str(error) for error in errors.exceptions)
    if problem is not None:
        fail(problem, 1)


def _validate_options(openings: int, simulations: int, seed: str, against: list[str]) -> None:
    """Exit with code 2 for arguments that a job would reject, before any game starts."""
    from ringrift.engine.config import EngineError
    from ringrift.registry import is_model_reference
    from ringrift.train.games.player import check_baseline

    if openings < 20:
        fail(f"--openings must be at least 20 for a meaningful result, got {openings}.", 2)
    if simulations != 0 and not 2 <= simulations <= 4096:
        fail(f"--simulations must be from 2 to 4096, or 0 for no search, got {simulations}.", 2)
    if len(seed) > _MAX_SEED_CHARS:
        fail(f"--seed must be at most {_MAX_SEED_CHARS} characters, got {len(seed)}.", 2)
    try:
        for name in against:
            if not is_model_reference(name):
                check_baseline(name)
    except EngineError as error:
        fail(f"--against: {error}", 2)


def expand_seatings(plan: "MatchPlan") -> "list[MatchPlan]":
    """Return the matches needed to compare a model with its opponent.

    With more than two players, one model takes a single seat and the other fills the remaining
    seats. These roles are not symmetric, so two models play a second match with the roles swapped.
    """
    from ringrift.engine.config import Config

    is_two_player = Config.parse(plan.config).players == 2
    return (
        [plan]
        if is_two_player or isinstance(plan.opponent, str)
        else [plan, replace(plan, reverse=True)]
    )


def _require_writable(out: Path) -> None:
    from ringrift.train.stats.results import ResultsError, prepare_for_append

    try:
        prepare_for_append(out / "matches.jsonl")
    except ResultsError as error:
        fail(f"--out: {error}", 2)
    except OSError as error:
        fail(f"--out: cannot write to {out} ({error.strerror}).", 2)


def _build_score(plan: "MatchPlan", result: EvaluationDone) -> _Score:
    from ringrift.train.stats.scores import build_histogram, confidence_interval

    score, low, high = confidence_interval(build_histogram(result.blocks, result.rotations))
    return _Score(
        model=plan.candidate.sha256,
        opponent=plan.opponent if isinstance(plan.opponent, str) else plan.opponent.sha256,
        reverse=plan.reverse,
        score=float(score),
        low=float(low),
        high=float(high),
        games=len(result.blocks) * result.rotations,
        distinct_openings=result.distinct_openings,
        distinct_games=result.distinct_games,
        core_seconds=result.seconds,
    )


def _print_score(result: _Score, name: str) -> None:
    model = result.model[:12]
    pairing = f"{name} against {model}" if result.reverse else f"{model} against {name}"
    print(
        f"{pairing}: {result.score:.1%} [{result.low:.1%}, {result.high:.1%}] of {result.games} "
        f"games, {result.distinct_openings} distinct openings, {result.distinct_games} distinct "
        f"games, {result.core_seconds:.0f} core seconds"
    )


def save_result(out: Path, plan: "MatchPlan", result: EvaluationDone) -> None:
    """Append the raw result to `out`/matches.jsonl; raises ResultsError or OSError."""
    from ringrift.train.games.player import match_settings
    from ringrift.train.stats.results import RatedPlayer, append_raw, build_raw_match, search_hash

    search = match_settings(plan.simulations)
    key = search_hash(search)
    lone = RatedPlayer(plan.config, plan.candidate.sha256, key)
    if isinstance(plan.opponent, str):
        others = RatedPlayer(plan.config, plan.opponent)
    else:
        others = RatedPlayer(plan.config, plan.opponent.sha256, key)
    if plan.reverse:
        lone, others = others, lone
    judge = None if plan.judge is None else plan.judge.sha256
    commit = source_commit(PACKAGE) or "unknown"
    raw = build_raw_match(
        result, lone, others, {key: search}, seed=plan.seed, judge=judge, commit=commit
    )
    append_raw(out / "matches.jsonl", raw)


app = App(name="results")


@app.command
def verify(
    folder: Annotated[Path, Parameter(help="Directory to search for raw matches and summaries.")],
    *,
    quiet: Annotated[
        bool,
        Parameter(name=["--quiet", "-q"], negative=(), help="List only the values that differ."),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Recompute each summary.json from its raw matches and report differences.

    Each match file needs a summary.json in its own or a parent directory. Exits 0 if all values
    match, 1 if any differ and 2 if a file is missing or unusable.
    """
    from ringrift.train.stats.results import ResultsError

    with json_result(as_json) as result:
        try:
            differences = _verify_summaries(folder, quiet=quiet)
        except (ResultsError, OSError, ValueError) as error:
            fail(str(error), 2)
        result.update(ok=not any(differences.values()), differences=differences)
    raise SystemExit(0 if result["ok"] else 1)


def _verify_summaries(folder: Path, *, quiet: bool) -> "dict[str, list[MetricComparison]]":
    """Print the comparison of each summary, and return the differing values by file."""
    from ringrift.train.stats.results import (
        SUMMARY,
        ResultsError,
        compare,
        read_folder,
        read_summary,
        summarise,
    )

    differences: dict[str, list[MetricComparison]] = {}
    raw = {folder / name for name in read_folder(folder)}
    for path in sorted(folder.rglob(SUMMARY)):
        stated, files = read_summary(path), read_folder(path.parent)
        raw -= {path.parent / name for name in files}
        metrics = compare(stated, summarise(files, stated.anchor, stated.anchor_elo))
        mismatches = differences[str(path)] = [metric for metric in metrics if not metric.equal]
        for metric in mismatches if quiet else metrics:
            if metric.equal:
                line = f"equal    {metric.path} = {metric.stated}"
            else:
                line = f"differs  {metric.path}: stated {metric.stated}, computed {metric.computed}"
            print(printable(line))
        equal = len(metrics) - len(mismatches)
        print(printable(f"{path}: {equal} values equal, {len(mismatches)} differ"))
    for path in sorted(raw):
        raise ResultsError(f"{path} has no {SUMMARY} in its own or a parent directory.")
    return differences


@app.command
def summarise(
    folder: Annotated[
        Path, Parameter(help="Directory to search for matches.jsonl and *.matches.jsonl.")
    ],
    *,
    anchor: Annotated[
        str, Parameter(help="Baseline whose rating is fixed in every game configuration.")
    ] = "heuristic-2",
    anchor_elo: Annotated[float, Parameter(help="Elo rating of the anchor.")] = 1200.0,
    as_json: AsJson = False,
) -> None:
    """Compute statistics from a directory's raw matches and write its summary.json."""
    from ringrift.train.stats.results import SUMMARY, read_folder, write_summary
    from ringrift.train.stats.results import summarise as build_summary

    try:
        summary = build_summary(read_folder(folder), anchor, anchor_elo)
        write_summary(folder / SUMMARY, summary)
    except (OSError, ValueError) as error:
        fail(str(error), 2)
    if as_json:
        print_json({"file": str(folder / SUMMARY), "summary": summary})
    else:
        print(folder / SUMMARY)
