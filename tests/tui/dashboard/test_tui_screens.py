"""What each screen shows, at every size and for every kind of cluster."""

import pytest
from msgspec.structs import replace

from ringrift.cli.main import replace_with_ascii
from ringrift.client import RefusedError
from ringrift.tui.dashboard.screens import PAGES
from ringrift.tui.draw.lines import measure
from ringrift.wire.details import AccessView
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.job import COMPILING, FETCH_UNIT
from ringrift.wire.logs import LogLineView
from ringrift.wire.views import ProgressView, SeedView
from tests.support import dashboard
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import TRACEBACK, SyntheticCluster

TOUR = "12\rl\x1b\x1bm3\r45\r6789"
"""Keys that visit every page."""
SIZES = [(80, 24), (120, 40), (200, 60), (110, 31), (170, 32), (80, 60), (40, 10), (5, 3)]


class OlderNode:
    """A node of an earlier release, which has none of the newer routes and fields."""

    def __getattr__(self, name):
        def refuse(*_, **__):
            raise RefusedError(f"GET /{name} does not exist", 404)

        return refuse

    status = staticmethod(lambda: replace(dashboard.CLUSTER, problems=None, health=None))
    models = staticmethod(lambda query=None: dashboard.MODELS)
    day = staticmethod(lambda: dashboard.DAY)
    settings = staticmethod(lambda: dashboard.SETTINGS)
    recent_events = staticmethod(lambda *_, **__: dashboard.EVENTS)
    access = staticmethod(lambda: AccessView(role="unknown", actions=True, logs=False))


class EmptyNode(OlderNode):
    """A node that has not received the cluster state yet."""

    @staticmethod
    def status():
        empty = dict.fromkeys(("voters", "members", "nodes", "configs", "work", "loops"), ())
        return replace(dashboard.STATUS, leader_id=None, work_counts={}, feedback=None, **empty)


def create_new_cluster(progress: ProgressView) -> SyntheticCluster:
    """Return a standalone node with one running job and no history."""
    cluster = SyntheticCluster(nodes=1, items=4, configs=1, generations=0)
    cluster.nodes = [replace(cluster.nodes[0], games_per_s=progress.rate)]
    cluster.items = [replace(cluster.items[3], progress=progress)]
    status = cluster.status
    configs = tuple(replace(config, games_per_s=progress.rate) for config in status().configs)
    cluster.status = lambda: replace(status(), games_per_s=progress.rate, configs=configs)
    empty = replace(cluster.hour(), games={}, health=(None,) * 360, games_per_s=())
    cluster.hour = cluster.day = lambda: empty
    return cluster


CLUSTERS = {
    "healthy": lambda: SyntheticCluster(generations=6),
    "troubled": lambda: SyntheticCluster(nodes=40, items=400, configs=2, troubled=True),
    "standalone": lambda: SyntheticCluster(nodes=1, items=6, configs=1, generations=1),
    "older": OlderNode,
    "empty": EmptyNode,
}


@pytest.mark.extended
@pytest.mark.parametrize("name", CLUSTERS)
def test_every_page_fills_the_terminal_exactly(name):
    cluster, visited, characters = CLUSTERS[name](), set(), set()
    for width, height in SIZES:
        screen = PureDashboard(cluster, size=(width, height))
        for key in TOUR:
            screen.press(key)
            visited.add(screen.session.route.page)
            characters |= set(screen.text)
            assert [measure(line) for line in screen.lines] == [width] * height, (key, width)
    assert visited == PAGES.keys() or name in ("older", "empty")
    errors = (UnicodeEncodeError("ascii", c, 0, 1, "") for c in characters if not c.isascii())
    assert [error.object for error in errors if replace_with_ascii(error)[0] == "?"] == []


@pytest.mark.extended
@pytest.mark.parametrize("size", SIZES[:6])
def test_selected_row_is_visible_in_every_table(size):
    screen = PureDashboard(SyntheticCluster(nodes=40, items=400, troubled=True), size=size)
    for key in "12\r3\r45\r679":
        screen.press(key)
        for _ in screen.session.frame.tables:
            screen.press("G")
            assert "▌" in screen.text or not screen.table.entries, (key, screen.table.table.name)
            screen.press("g", "\t")


def test_overview_shows_compile_progress_then_throughput():
    compiling = ProgressView(done=2, total=5, unit=COMPILING, rate=None, age_s=0)
    for size in SIZES[:3]:
        assert (
            "2 of 5 kernel groups" in PureDashboard(create_new_cluster(compiling), size=size).text
        )
    playing = ProgressView(done=9, total=128, unit="games", rate=2.0, age_s=0)
    text = PureDashboard(create_new_cluster(playing)).text
    assert "7,200 games/h" in text and "GAMES PER HOUR" in text and "kernel" not in text


@pytest.mark.parametrize("size", SIZES[:3])
def test_standalone_overview_has_an_elo_curve_and_a_board(size):
    text = PureDashboard(SyntheticCluster(nodes=1, items=6, configs=1), size=size).text
    assert "ELO hex8_2p" in text and text.count("★") > 4
    assert "RECENT GAME" in text and "●3" in text


@pytest.mark.parametrize("size", SIZES[:2])
def test_model_pages_show_the_seed_and_rating_matches(size):
    cluster = SyntheticCluster(nodes=1, items=6, configs=1)
    *older, newest = cluster.models().models
    rated = replace(newest.matches[0], early=False)
    seed = SeedView("square8_3p", "ab" * 32, 12)
    seeded = replace(newest, seed=seed, matches=(rated,), rating_matches=(rated,))
    view = replace(cluster.models(), models=(*older, seeded))
    cluster.models = lambda query: view
    screen = PureDashboard(cluster, "models", size)
    assert "Seeded from square8_3p generation" in screen.text and "95% interval" in screen.text
    screen.press("\r")
    assert "Seeded from square8_3p generation 12" in screen.text
    assert "fixed length" in screen.text and rated.opponent in screen.find_line(" rating")


def test_job_that_has_only_fetched_its_inputs_has_no_progress_bar():
    fetched = ProgressView(done=1, total=1, unit=FETCH_UNIT, rate=None, age_s=0)
    assert "━" not in PureDashboard(create_new_cluster(fetched), "work").find_line("#4 ")


def test_unknown_speed_is_not_shown_as_zero():
    waiting = ProgressView(done=0, total=128, unit="games", rate=None, age_s=0)
    assert "– games/h" in PureDashboard(create_new_cluster(waiting)).text


def test_overview_omits_routine_events(cluster):
    screen = PureDashboard(cluster)
    assert "is champion" in screen.text and "queued" not in screen.text.split("NOTABLE")[1]
    screen.press("7", "v")
    assert "queued" in screen.text


def test_smallest_overview_shows_the_cause_and_fix_of_the_selected_problem(cluster):
    screen = PureDashboard(cluster, size=(80, 24))
    problems = cluster.status().problems
    assert all(problem.what in screen.text for problem in problems)
    assert problems[0].because in screen.text and summarize_fix(problems[0]) in screen.text
    screen.press("j")
    assert problems[1].because in screen.text and summarize_fix(problems[1]) in screen.text


def test_header_reports_failure_tolerance_and_quorum_loss(cluster):
    assert "leader anvil" in PureDashboard(cluster).text
    cluster.nodes[1] = replace(cluster.nodes[1], alive=False)
    assert "★✗● tolerates no failures" in PureDashboard(cluster).text
    cluster.nodes[2] = replace(cluster.nodes[2], alive=False)
    status = replace(cluster.status(), leader_id=None, voter_quorum_ok=False)
    cluster.status = lambda: status
    assert "no quorum" in PureDashboard(cluster).text


def test_healthy_internals_fold_into_one_line(cluster):
    screen = PureDashboard(cluster, "health")
    assert "CUDA out of memory" in screen.find_line("■ open")
    assert "+ 207 running normally" in screen.text and "loop-0" not in screen.text
    screen.press("\t", "\r")
    assert "loop-0" in screen.text


def test_drained_cluster_does_not_show_zero_replicas():
    cluster = SyntheticCluster(nodes=1)
    status = cluster.status()
    replicas = replace(status.replicas, wanted=0, unavailable=0, under_replicated=0)
    cluster.status = lambda: replace(status, replicas=replicas)
    assert "no active node" in PureDashboard(cluster, "health").text


def test_work_shows_remote_progress_and_wait_reasons(cluster):
    screen = PureDashboard(cluster, "work")
    assert "of 256 samples · 2.20/s · training loss 1.74 / 0.36" in screen.find_line("#2 ")
    assert "no node has a GPU" in screen.find_line("#41 ")
    screen.filter("#41")
    screen.press("\r")
    assert "BLOCKED" in screen.text and "does not run training" in screen.find_line(" bellows ")


def test_failed_item_shows_its_traceback(cluster):
    screen = PureDashboard(cluster, "work")
    for key in "\rl":
        screen.press(key)
        assert all(line in screen.text for line in TRACEBACK)


def test_log_viewer_wraps_long_lines_and_shows_markup_literally(cluster):
    text = "[bold red]x[/] " + "漢" * 70 + " end"
    view = replace(cluster.logs(), lines=(LogLineView(at=1, level="info", source="s", text=text),))
    cluster.logs = lambda *_, **__: view
    screen = PureDashboard(cluster, "nodes", (80, 24))
    screen.press("l")
    assert "[bold red]x[/]" in screen.text and screen.text.count("漢") == 70


def test_event_filter_searches_the_whole_history(cluster):
    screen = PureDashboard(cluster, "events")
    screen.filter("selfplay #7 hex8_3p")
    assert len(screen.table.entries) == 10 and "whole history" in screen.text


def test_feedback_loops_read_as_signal_effect_and_state(cluster):
    screen = PureDashboard(cluster, "learning")
    velocity, promotion = screen.find_line("Elo velocity"), screen.find_line("promotion →")
    assert "+2 Elo per slot-hour" in velocity and "share ×1.25" in velocity and " on" in velocity
    assert "if on" in promotion and " off" in promotion
    assert "no data yet" in screen.find_line("network size")


def test_feedback_loops_show_their_cause_and_every_adjustment(cluster):
    status = cluster.status()
    effects = {"temperature": 1.5, "learning_rate": 0.69}
    rows = tuple(
        replace(row, factor=1.5, adjustments=effects, cause="training #7 failed")
        for row in status.feedback
        if row.name == "exploration"
    )
    cluster.status = lambda: replace(status, feedback=rows)
    line = PureDashboard(cluster, "learning").find_line("→ exploration")
    assert "training #7 failed" in line and "temperature ×1.5, LR ×0.69" in line


def test_learning_estimates_the_games_before_the_next_training_job(cluster):
    cluster.items = cluster.items[3:9]
    assert "200 more games" in PureDashboard(cluster, "learning").text


def test_models_explain_the_selected_verdict(cluster):
    screen = PureDashboard(cluster, "models", (200, 60))
    assert "failed the check" in screen.text
    screen.press("j")
    assert "Current champion" in screen.text
    screen.press("G")
    assert "replaced by generation 9" in screen.text


def test_games_step_through_moves_with_the_win_estimate(cluster):
    screen = PureDashboard(cluster, "games")
    screen.press("home")
    assert "move 0 of 40" in screen.text and "●3" not in screen.text.split("stack")[0]
    screen.press(*["right"] * 12, "left")
    assert "move 11 of 40" in screen.text and "60 %" in screen.find_line("● 1")
    screen.press("j")
    assert screen.session.state.game.id == "game-1" and "move 11" not in screen.text


def test_open_game_stays_when_the_cluster_replaces_it(cluster):
    screen = PureDashboard(cluster, "games")
    games, game = cluster.games(), cluster.game("game-0")
    cluster.games, cluster.game = lambda: games[1:], lambda _: game
    screen.refresh()
    assert screen.session.state.game.id == "game-0"


def test_settings_use_current_names_and_list_changed_values_first(cluster):
    screen = PureDashboard(cluster, "settings")
    assert "256" in screen.find_line("▌pipeline.gpu_batch_size") and "#640118" in screen.text


def test_loss_charts_name_their_axes(cluster):
    assert PureDashboard(cluster, "learning", (160, 50)).text.count("loss by generation") == 2
