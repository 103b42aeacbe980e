"""`ringrift match` and `results`: matches of fixed length, and figures anybody can recompute."""

import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.cli.model_file import validate_model_file
from ringrift.cli.target import fail
from ringrift.wire.job import EvaluationDone, Weights
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.learn.match import MatchPlan, MatchRunner

_LONGEST_SEED = 64


def match(
    *,
    model: Annotated[Path, Parameter(help="Weights that are measured, .safetensors.")],
    against: Annotated[
        list[str], Parameter(help="Baselines or weights; may be given several times.")
    ],
    config: Annotated[str, Parameter(help="Board and seats.")] = "hex8_2p",
    openings: Annotated[int, Parameter(help="Each played in every seat rotation.")] = 100,
    simulations: Annotated[
        int, Parameter(help="Of each decision of a network; 0: its policy alone.")
    ] = 64,
    seed: Annotated[str, Parameter(help="Decides the openings.")] = "1",
    judge: Annotated[Path | None, Parameter(help="Weights that keep only even openings.")] = None,
    out: Annotated[
        Path | None, Parameter(help="Folder whose matches.jsonl takes the raw results.")
    ] = None,
    cores: Annotated[int | None, Parameter(help="All that may be used if omitted.")] = None,
) -> None:
    """Play, print each score with its 95 % bounds over openings, and keep the raw results."""
    from ringrift.engine.config import Config, EngineError
    from ringrift.learn.match import MatchError, MatchPlan, MatchRunner
    from ringrift.node.runtime.clock import AwakeClock
    from ringrift.node.runtime.limits import usable_cores
    from ringrift.train.stats.results import ResultsError

    if cores is not None and cores < 1:
        fail(f"cores is {cores}; give 1 or more.", 2)
    _require_playable(openings, simulations, seed, against)
    try:
        board = Config.parse(config.lower())
    except EngineError as error:
        fail(f"config: {error}", 2)
    if out is not None:
        _require_writable(out)
    measured = validate_model_file("model", model, board.name)
    judging = None if judge is None else validate_model_file("judge", judge, board.name)
    plans: list[MatchPlan] = []
    names: list[str] = []
    for name in against:
        opponent = _opponent(name, measured, board.name)
        both = expand_seatings(
            MatchPlan(board.name, measured, opponent, openings, simulations, seed, judging)
        )
        plans += both
        names += [f"{name} alone" if each.reverse else name for each in both]
    counts = dict.fromkeys(range(len(plans)), 0)

    def told(number: int, games: int) -> None:
        if games // 20 > counts[number] // 20:
            counts[number] = games
            print(f"{names[number]}: {games} games", flush=True)

    def ended(number: int, done: EvaluationDone) -> None:
        _tell(plans[number], names[number], done)
        if out is not None:
            try:
                save_result(out, plans[number], done)
            except (ResultsError, OSError) as error:
                raise MatchError(f"out: the result cannot be kept ({error}).") from error

    with tempfile.TemporaryDirectory() as directory:
        _play(
            MatchRunner(Path(directory), cores or usable_cores(), AwakeClock(), told, ended), plans
        )


def _opponent(name: str, measured: Weights, config: str) -> Weights | str:
    if not name.endswith(".safetensors"):
        return name
    opponent = validate_model_file("against", Path(name), config)
    if opponent.sha256 == measured.sha256:
        fail("against: a network cannot be measured against itself; name another.", 2)
    return opponent


def _play(matches: "MatchRunner", plans: "list[MatchPlan]") -> None:
    """Play to the end; ends the program with one sentence when that fails."""
    import trio

    from ringrift.learn.match import MatchError
    from ringrift.node.runtime.clock import EventLoopClock

    problem: str | None = None
    try:
        trio.run(matches.play, plans, clock=EventLoopClock())
    except* KeyboardInterrupt:
        problem = "Interrupted; a match that was not over is not kept."
    except* MatchError as errors:
        problem = " ".join(str(error) for error in errors.exceptions)
    if problem is not None:
        fail(problem, 1)


def _require_playable(openings: int, simulations: int, seed: str, against: list[str]) -> None:
    """End the program for what a child would refuse, before anything is played."""
    from ringrift.engine.config import EngineError
    from ringrift.train.games.player import check_baseline

    if openings < 20:
        fail(f"openings is {openings}; fewer than 20 show nothing.", 2)
    if simulations != 0 and not 2 <= simulations <= 4096:
        fail(f"simulations is {simulations}; it must lie in 2 to 4096, or be 0 for no search.", 2)
    if len(seed) > _LONGEST_SEED:
        fail(f"seed has {len(seed)} characters; it may have {_LONGEST_SEED}.", 2)
    try:
        for name in against:
            if not name.endswith(".safetensors"):
                check_baseline(name)
    except EngineError as error:
        fail(f"against: {error}", 2)


def expand_seatings(plan: "MatchPlan") -> "list[MatchPlan]":
    """The matches that measure one network against another, or against a baseline.

    With more than two seats networks meet both ways: to be alone among copies of the other is
    another game than to be the copies.
    """
    from ringrift.engine.config import Config

    two = Config.parse(plan.config).players == 2
    return [plan] if two or isinstance(plan.opponent, str) else [plan, replace(plan, reverse=True)]


def _require_writable(out: Path) -> None:
    from ringrift.train.stats.results import ResultsError, prepare_for_append

    try:
        prepare_for_append(out / "matches.jsonl")
    except ResultsError as error:
        fail(f"out: {error}", 2)
    except OSError as error:
        fail(f"out: {out} cannot be written ({error.strerror}); choose another.", 2)


def _tell(plan: "MatchPlan", name: str, done: EvaluationDone) -> None:
    from ringrift.train.stats.rating import build_histogram, confidence_interval

    share, low, high = confidence_interval(build_histogram(done.blocks, done.rotations))
    games = len(done.blocks) * done.rotations
    measured = plan.candidate.sha256[:12]
    who = f"{name} against {measured}" if plan.reverse else f"{measured} against {name}"
    print(
        f"{who}: {share:.1%} [{low:.1%}, {high:.1%}] of {games} games, {done.distinct_openings} "
        f"distinct openings, {done.distinct_games} distinct games, {done.seconds:.0f} core seconds"
    )


def save_result(out: Path, plan: "MatchPlan", done: EvaluationDone) -> None:
    """Append the raw result to `out`/matches.jsonl; raises ResultsError or OSError."""
    from ringrift.train.games.player import match_settings
    from ringrift.train.stats.results import RatedPlayer, append_raw, raw_match, search_hash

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
    raw = raw_match(
        done, lone, others, {key: search}, seed=plan.seed, judge=judge, commit=_commit()
    )
    append_raw(out / "matches.jsonl", raw)


def _commit() -> str:
    """The commit of a checkout that this runs from; "unknown" where there is none."""
    here = Path(__file__).parent
    try:
        found = subprocess.run(
            ["git", "describe", "--always", "--dirty", "--abbrev=12"],
            cwd=here,
            capture_output=True,
            text=True,
            check=True,
        )
    except (OSError, subprocess.CalledProcessError):
        return "unknown"
    return found.stdout.strip()


app = App(name="results")


@app.command
def verify(
    folder: Path, *, quiet: Annotated[bool, Parameter(name=["--quiet", "-q"], negative=())] = False
) -> None:
    """Compute every figure of every summary below a folder again, and say which differ.

    Exits 0 when all are equal, 1 when one differs, 2 when a file is missing or cannot be used.

    Parameters
    ----------
    folder
        Holds raw matches with a summary.json in their folder or above.
    quiet
        Name only the figures that differ.
    """
    from ringrift.train.stats.results import (
        SUMMARY,
        ResultsError,
        compare,
        read_folder,
        read_summary,
        summarise,
    )

    differing = 0
    try:
        raw = {folder / name for name in read_folder(folder)}
        for path in sorted(folder.rglob(SUMMARY)):
            stated, files = read_summary(path), read_folder(path.parent)
            raw -= {path.parent / name for name in files}
            figures = compare(stated, summarise(files, stated.anchor, stated.anchor_elo))
            wrong = [figure for figure in figures if not figure.equal]
            differing += len(wrong)
            for figure in wrong if quiet else figures:
                if figure.equal:
                    line = f"equal    {figure.path} = {figure.stated}"
                else:
                    line = (
                        f"differs  {figure.path}: stated {figure.stated}, "
                        f"the raw matches give {figure.computed}"
                    )
                print(printable(line))
            equal = len(figures) - len(wrong)
            print(printable(f"{path}: {equal} figures equal, {len(wrong)} differ"))
        for path in sorted(raw):
            raise ResultsError(f"{path} has no {SUMMARY} in its folder or above.")
    except (ResultsError, OSError, ValueError) as error:
        fail(str(error), 2)
    raise SystemExit(1 if differing else 0)


@app.command
def summarise(folder: Path, *, anchor: str = "heuristic-2", anchor_elo: float = 1200.0) -> None:
    """Write the summary.json of a folder: every figure that its raw matches give.

    Parameters
    ----------
    folder
        Holds raw matches (matches.jsonl or *.matches.jsonl), also in folders below.
    anchor
        The baseline that is rated `anchor_elo` on every config.
    anchor_elo
        Its rating.
    """
    from ringrift.train.stats.results import SUMMARY, read_folder, write_summary
    from ringrift.train.stats.results import summarise as summary_of

    try:
        write_summary(folder / SUMMARY, summary_of(read_folder(folder), anchor, anchor_elo))
    except (OSError, ValueError) as error:
        fail(str(error), 2)
    print(folder / SUMMARY)
