"""Report the nodes whose match results or game statistics clearly differ from their peers'."""

from collections.abc import Iterator

from ringrift.cluster.state.models import Model
from ringrift.node.health.scan import Scan
from ringrift.stats.disagreement import find_dissenters
from ringrift.stats.scores import Score
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield one problem for each such node that still gets work."""
    findings: dict[str, str] = {}
    for node, because in (*_compare_matches(scan), *_compare_games(scan)):
        findings.setdefault(node, because)
    for node, because in findings.items():
        row = scan.state.members.rows.get(node)
        if row is None or not row.is_schedulable:
            continue
        name = scan.names[node]
        yield kinds.RESULTS_DIFFER.build(
            because,
            node,
            name,
            fix=(
                FixStep("Check its answers", ("doctor", "answers"), node=node),
                FixStep("If it is faulty, stop giving it work", ("drain", name)),
                FixStep("Then drop its games", ("games", "drop", "--node", name), voter=True),
            ),
        )


def _compare_matches(scan: Scan) -> Iterator[tuple[str, str]]:
    for model in _list_recent_tests(scan):
        tallies = scan.state.list_tallies(model)
        if any(_is_quarantined(scan, node) for tally in tallies for node in tally.nodes):
            continue  # That explains any difference.
        scores = [Score(tally.histogram) for tally in tallies]
        for position in find_dissenters([tally.histogram for tally in tallies]):
            own = scores[position]
            games = sum(score.games for score in scores) - own.games
            wins = sum(score.wins for score in scores) - own.wins
            because = (
                f"{model.config} generation {model.generation} scored {own.wins / own.games:.0%} "
                f"in {own.games:,} games on it, but {wins / games:.0%} in {games:,} games elsewhere"
            )
            yield from ((node, because) for node in tallies[position].nodes)


def _list_recent_tests(scan: Scan) -> list[Model]:
    """Return the candidates under test, and each configuration's most recently decided one."""
    state = scan.state
    latest = {
        model.config: model
        for _, candidate in sorted((test.index, key) for key, test in state.tallies.decided.items())
        if (model := state.models.rows.get(candidate)) is not None
    }
    running = (state.models.rows[key] for key in sorted({*state.tallies.rows, *state.panels.rows}))
    return [model for model in (*running, *latest.values()) if model.config in scan.active_configs]


def _compare_games(scan: Scan) -> Iterator[tuple[str, str]]:
    for config, stats in scan.observed.game_stats.items():
        if config not in scan.active_configs:
            continue
        if any(_is_quarantined(scan, outlier.node) for outlier in stats.outliers):
            continue
        for outlier in stats.outliers:
            because = (
                f"its last {outlier.games:,} {config} games have a mean {outlier.metric} of "
                f"{outlier.value:.3g}, against {outlier.peers_value:.3g} on other nodes with the "
                "same model"
            )
            yield outlier.node, because


def _is_quarantined(scan: Scan, node: str) -> bool:
    row = scan.state.members.rows.get(node)
    return row is not None and row.is_quarantined
