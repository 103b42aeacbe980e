"""The Overview says whether the cluster is healthy, whether it is learning and what to do."""

import dataclasses
import re

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.health.next_step import find_next_step
from ringrift.present.progress import describe_next_step, format_next_step
from ringrift.present.status_report import format_screen
from ringrift.stats.ladder import load_builtin_rating
from ringrift.tui.dashboard.glossary import explain_screen
from ringrift.tui.dashboard.help import build_help
from ringrift.wire.views import (
    EventView,
    FixStep,
    GainView,
    JoinRequestView,
    MeasuredGainView,
    TrendView,
)
from tests.support.cluster.state.cluster import CONFIG, Ledger
from tests.support.node.api.views import make_observation, make_status, start_from_builtin
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import CONFIGS, SyntheticCluster

SIZES = [(80, 24), (160, 50)]
SELF_EXPLANATORY = re.compile(r"[\x00-\x7f·…›≥≤←↑→↓▌╌\u2500-\u257f\u2800-\u28ff⁰¹²³⁴-⁹]")
"""Punctuation, key names, and the characters that draw borders, bars and charts."""


def show(size=SIZES[0], **changes) -> PureDashboard:
    cluster = SyntheticCluster(generations=2)
    status = replace(cluster.status(), **changes)
    cluster.status = lambda: status
    return PureDashboard(cluster, size=size)


def read_both(size, **changes) -> list[str]:
    """Return the Overview and the output of `ringrift status`."""
    screen = show(size, **changes)
    return [screen.text, "\n".join(format_screen(screen.data.status, *size))]


@pytest.mark.parametrize("size", SIZES)
def test_new_server_serves_its_rated_builtin_model_and_says_what_it_waits_for(size):
    packaged = load_builtin_rating(CONFIG)
    (config,) = make_status(start_from_builtin(packaged.sha256)).configs
    overview, status = read_both(size, configs=(config,))
    for shown in (overview, status):
        assert "no gain measured yet: waiting for generation 2" in shown
        assert re.search(rf"{CONFIG} +not measured yet +built-in", shown)
    assert f"built-in  {config.champion_rating.elo:.0f} ±" in overview


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize(("builtin", "start"), [("a", "built-in"), ("b", "generation 1")])
def test_gain_is_the_mean_of_the_measured_configurations(size, builtin, start):
    first, second, *others = SyntheticCluster(generations=2).status().configs

    def measure(config, elo, games):
        config = replace(config, games=games)
        latest = MeasuredGainView(GainView(elo, 13), 2, games, "a", 1)
        return replace(config, trend=TrendView(builtin_model=builtin, latest=latest))

    others = [replace(config, games=1_000) for config in others]
    configs = (measure(first, 60, 40_000), measure(second, 24, 21_000), *others)
    for shown in read_both(size, configs=configs):
        assert f"+42 ±18 Elo over {start} after 61,000 games" in shown and "2 of 12" in shown
        assert re.search(rf"{first.name} +\+60 ±25", shown)


def show_gain(elo: float, games: int) -> list[str]:
    """Return both views of a gain of `elo` ±53 that was measured after 125 games."""
    config = SyntheticCluster(generations=2).status().configs[0]
    latest = MeasuredGainView(GainView(elo, 27), 2, 125, "a", 1)
    trend = TrendView(builtin_model="a", latest=latest)
    return read_both(SIZES[1], configs=(replace(config, games=games, trend=trend, learning=None),))


def test_gain_within_its_margin_is_not_shown_as_progress():
    for shown in show_gain(15, 125):
        assert "no gain shown yet: +15 ±53 Elo" in shown
        assert re.search(r"_\dp +no gain shown yet", shown)
    assert show_gain(15, 125)[0].count("\n LEARNING ") == 1  # No digits precede it.
    assert "no gain shown" not in "".join(show_gain(92, 125))


def test_stale_gain_shows_its_age():
    assert all("after 125 games, 788 games ago" in shown for shown in show_gain(92, 913))
    assert not any("games ago" in shown for shown in show_gain(92, 140))


def test_active_configurations_come_first():
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="square8_4p", mode="active", by="n"))
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert [config.name for config in make_status(ledger).configs] == ["square8_4p", CONFIG]


def test_gain_that_an_older_node_does_not_report_is_unknown():
    assert not any("measured" in shown or " own " in shown for shown in read_both(SIZES[1]))


def observe_delay(candidate, hours):
    observed = make_observation()
    deadline_ms = observed.now_ms + hours * 3_600_000
    return dataclasses.replace(observed, over_budget={candidate: deadline_ms})


def test_next_step_follows_the_pipeline():
    ledger = start_from_builtin("a" * 64)

    def read_next_step():
        screen = show(configs=make_status(ledger).configs, work=())
        return screen.find_line(" NEXT ").removeprefix(" NEXT").strip()

    assert read_next_step() == "first self-play games"
    candidate = ledger.publish(2)
    assert read_next_step() == "verdict within 320 test games"
    ledger.record(candidate, "a" * 64, 5, 10, 5)
    assert read_next_step() == "verdict within 280 test games"
    delayed = make_status(ledger, observe_delay(candidate, hours=2))
    assert format_next_step(delayed.configs[0]) == "next test within about 2 h"
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert "paused" in read_next_step()


def test_next_step_passes_over_a_configuration_whose_test_waits():
    ledger = start_from_builtin("a" * 64)
    ledger.do(c.SetConfigMode(config="square8_4p", mode="active", by="n"))
    candidate = ledger.publish(2)
    assert describe_next_step(make_status(ledger)).startswith(CONFIG)

    delayed = make_status(ledger, observe_delay(candidate, hours=2))

    assert describe_next_step(delayed).startswith("square8_4p")


def test_training_has_a_time_only_while_every_configuration_can_play():
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    for number in range(5):
        ledger.clock_offset_ms += 60_000
        ledger.register(number + 1, item, claim)
    config = replace(make_status(ledger).configs[0], fine_tuning_games_due=96)

    def describe():
        step = find_next_step(ledger.state, config, ledger.entries[-1].at_ms)
        return format_next_step(replace(config, next_step=step))

    assert describe() == "training in about 3 min"
    for name in CONFIGS:
        ledger.do(c.SetConfigMode(config=name, mode="active", by="n"))
    assert describe() == "training in 96 self-play games"


@pytest.mark.parametrize("size", SIZES)
def test_paused_and_standalone_are_named_with_their_remedies(size):
    paused = tuple(replace(it, mode="paused") for it in show().data.status.configs)
    for shown in read_both(size, configs=paused):
        assert "‖ Paused" in shown and "Healthy" not in shown and "ringrift resume" in shown
    for shown in read_both(size, standalone=True):
        assert "○ standalone" in shown and "ringrift init" in shown
    assert "ringrift init" not in show(size, standalone=True, profile="laptop").text


def test_join_request_is_something_to_do():
    request = JoinRequestView("1234-5678-9012", "forge", "10.0.0.2", 600)
    assert "on forge, then admit" in show(join_requests=(request,)).find_line("TO DO")


@pytest.mark.parametrize("size", SIZES)
def test_warning_takes_one_line_until_its_fix_is_requested(size):
    command = "ringrift operator authority --root root.pem --data " + "/srv/long" * 14
    fix = (FixStep("Copy the key", shell=command), FixStep("Then restart", shell="ringrift end"))
    warning = replace(SyntheticCluster(troubled=True).status().problems[1], fix=fix, about="")
    screen = show(size, problems=(warning,))
    lines = zip(show(size).text.splitlines(), screen.text.splitlines(), strict=True)
    changed = [line for before, line in list(lines)[2:-1] if line != before]
    assert len(changed) == 1 and warning.what in changed[0]
    assert screen.press("p").action.command == "pause"
    screen.press("!")
    assert command.replace(" ", "") in re.sub(r"\s", "", screen.text)
    assert "ringrift end" in screen.text and "LEARNING" in screen.text
    assert f" {command}\n" in screen.press("y").text
    assert screen.press("p").subjects == [CONFIGS[0]]
    screen.press("escape")
    assert "ringrift end" not in screen.text


def test_repeated_events_take_one_line():
    cluster = SyntheticCluster(generations=2)
    texts = [f"{config} generation 1 ({n:08x}) imported" for n, config in enumerate(CONFIGS)]
    timed = [(0, texts[0]), *((9000, text) for text in (*texts, "gpu-1 left", "gpu-2 left"))]
    events = [
        EventView(seq, at, "MODEL_IMPORTED", None, None, seq, text, {})
        for seq, (at, text) in enumerate(timed, 1)
    ]
    cluster.recent_events = lambda *_, **__: events
    shown = PureDashboard(cluster, size=(160, 50)).text
    assert shown.count("imported") == shown.count(" left") == 2
    assert re.search(r"hexagonal_4p .* \+11 similar", shown)


@pytest.mark.extended
def test_help_explains_every_symbol_of_the_current_screen():
    screen = PureDashboard(SyntheticCluster(troubled=True), size=(200, 60))
    for key in "12\rl\x1b\x1bm3\r45\r6789":
        screen.press(key)
        terms = build_help(screen.session.page, screen.text, can_act=True)["On this screen"]
        labels = "".join(label for label, _ in terms)
        symbols = set(SELF_EXPLANATORY.sub("", re.sub(r"\d–", "", screen.text)))
        assert symbols - set("▁▂▃▄▅▆▇") <= set(labels), screen.session.route


def test_help_omits_the_terms_of_other_screens():
    assert [label for label, _ in explain_screen("TIER  ‖")] == ["‖", "tier"]
