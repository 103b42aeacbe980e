"""The learning screen: stage ages, self-play shares, feedback loops and training status."""

import dashboard
import pytest
import twelve
from dashboard import change
from fake_source import FakeSource
from textual.widgets import Label
from tui_support import SIZE, get_row_text, settle

from ringrift.cli.main import replace_with_ascii
from ringrift.tui import frame, learning
from ringrift.tui.bars import Header
from ringrift.tui.columns import Listing
from ringrift.tui.health import NOT_TOLD
from ringrift.tui.listing import ListingView
from ringrift.wire.actions import SetConfigMode, ShareSettings

OLDER = change(
    dashboard.STATUS,
    configs=tuple(change(config, stages=None, share=None) for config in dashboard.CONFIGS),
    feedback=None,
)


def format_row(listing: Listing, key: str) -> str:
    return " ".join(cell.text for row in listing.rows if row.key == key for cell in row.cells)


@pytest.mark.parametrize(
    ("changes", "shown", "tone"),
    [
        ({"age_s": 30.0}, "▁ <1 min", "dim"),
        ({"age_s": 3_600.0}, "▃ 60 min", "dim"),
        ({"age_s": 9_500.0}, "▆  3 h", "warn"),
        ({"age_s": 12_000.0}, "▲  3 h", "bad"),
        ({"age_s": 900_000.0}, "▲ 10 d", "bad"),
        ({"age_s": None}, "· never", "dim"),
        ({"age_s": 12_000.0, "busy": True}, "▶ now", "good"),
    ],
)
def test_stage_age_is_shown_relative_to_its_limit(
    changes: dict[str, object], shown: str, tone: str
) -> None:
    stage = change(dashboard.LEARNS.stages[4], **changes)
    (row,) = learning.ages([change(dashboard.LEARNS, stages=(stage,))]).rows
    assert (row.cells[1].text, row.cells[1].tone) == (shown, tone)


def test_paused_configuration_shows_no_warning() -> None:
    (row,) = learning.ages([change(twelve.CONFIGS[0], mode="paused")]).rows
    assert row.cells[5].text == "‖  3 h"
    assert learning.shares([dashboard.NEW]).empty == learning.NOT_PLAYED


def test_data_missing_from_older_node_is_reported() -> None:
    assert format_row(learning.ages(OLDER.configs), "hex8_2p") == f"hex8_2p {NOT_TOLD}"
    assert learning.shares(OLDER.configs).empty == NOT_TOLD
    assert learning.feedback(None, {}).empty == NOT_TOLD
    assert "active" in format_row(learning.fit(OLDER, OLDER.configs[0]), "configuration")


def test_stage_age_table_does_not_change_every_second() -> None:
    now = twelve.CONFIGS[0]
    older = tuple(change(stage, age_s=stage.age_s + 1) for stage in now.stages)
    assert learning.ages([change(now, stages=older)]) == learning.ages([now])


def test_neutral_share_factors_are_hidden_and_weakest_is_dropped_first() -> None:
    shown = {column.title: column.drop for column in learning.shares([dashboard.LEARNS]).columns}
    assert "OLD GAMES" not in shown and "BOUNDS" not in shown
    assert shown["GAMES TO GO"] > shown["STRENGTH"] > shown["FEW GAMES"] > 0


def test_feedback_loop_shows_its_largest_effect() -> None:
    weak, strong = dashboard.VELOCITY, change(dashboard.VELOCITY, config="hex8_3p", factor=0.5)
    told = format_row(learning.feedback([weak, strong], {}), "velocity")
    assert "hex8_3p" in told and "0.50" in told and "2 of 2" in told


def test_disabled_feedback_loop_shows_operator_and_potential_effect() -> None:
    told = format_row(learning.feedback(dashboard.FEEDBACK, {"p-0d11": "dana"}), "promotion")
    assert told.startswith("‖") and "would be 1.50" in told and told.endswith("off, dana")


def test_running_training_job_shows_progress() -> None:
    told = learning.fit(twelve.STATUS, twelve.CONFIGS[4])
    assert "12,400 of 40,000 rows" in format_row(told, "how far")
    assert "1 min left" in format_row(told, "speed")
    elsewhere = learning.fit(dashboard.CLUSTER, dashboard.LEARNS)
    assert "at work" in format_row(elsewhere, "how far") and "bellows" in format_row(
        elsewhere, "where"
    )


@pytest.mark.parametrize(
    ("changes", "config", "check", "found"),
    [
        ({}, {}, "problems", "✗ problems training #57 failed for good: out of memory none"),
        ({}, {"mode": "paused"}, "configuration", "✗ configuration paused active"),
        ({"leader_id": None}, {}, "decisions", "✗ decisions nobody leads a leader"),
        ({"nodes": ()}, {}, "machines", "✗ machines 0 of 0 take work one"),
        ({}, {}, "new games", "○ new games 128, about 65 more to go 2,295 new rows"),
        ({}, {"new_rows": 2_400}, "new games", "✓ new games 128 2,295 new rows"),
        ({}, {"rows_due": None}, "new games", "○ new games 128 –"),
        ({}, {}, "last fit", "○ last fit 3 h ago within 3 h"),
    ],
)
def test_next_training_job_shows_what_blocks_it(
    changes: dict[str, object], config: dict[str, object], check: str, found: str
) -> None:
    status = change(twelve.STATUS, **changes)
    assert format_row(learning.fit(status, change(twelve.CONFIGS[0], **config)), check) == found


def test_every_configuration_has_a_training_status() -> None:
    waits = dashboard.work(70, "training", "", None, config="hex8_3p")
    told = learning.fits(change(twelve.STATUS, work=(*twelve.STATUS.work, waits)))
    assert "✗ training #57 failed for good" in format_row(told, "hex8_2p")
    assert format_row(told, "hex8_3p") == "hex8_3p ◌ #70 waits for a free slot"
    assert (
        format_row(told, "hex8_4p") == "hex8_4p ○ 128 new games since the last, about 65 more to go"
    )
    assert "▶ #66 on anvil-6f3a" in format_row(told, "square8_3p")


@pytest.mark.parametrize("status", [dashboard.STATUS, dashboard.CLUSTER, twelve.STATUS, OLDER])
def test_learning_symbols_have_ascii_fallbacks(status) -> None:
    beyond = {letter for letter in frame.learning(status, 200) if not letter.isascii()}
    plain = {
        sign: replace_with_ascii(UnicodeEncodeError("ascii", sign, 0, 1, ""))[0] for sign in beyond
    }
    assert [sign for sign, other in plain.items() if other == "?"] == []


@pytest.mark.asyncio
async def test_training_pane_and_actions_follow_the_cursor(
    make_dashboard, source: FakeSource
) -> None:
    source.now = twelve.STATUS
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("7", *["down"] * 4)
        await pilot.pause()
        assert "12,400 of 40,000 rows" in get_row_text(app, "fit", "how far")
        assert app.query_one("#factors", ListingView).selected.key == "square8_3p"
        await pilot.press("p", "y")
        await pilot.pause()
        assert source.asked == [SetConfigMode(config="square8_3p", mode="paused")]


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("loop", "turned", "value"), [("velocity", "off", "false"), ("promotion", "on", "true")]
)
async def test_feedback_loop_is_toggled_by_key_or_name(
    make_dashboard, source: FakeSource, loop: str, turned: str, value: str
) -> None:
    app = make_dashboard(first_screen="learning")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        app.query_one("#feedback").focus()
        await pilot.press(*["down"] * (loop == "promotion"), "w")
        await pilot.pause()
        assert f"feedback by {loop} {turned}" in str(app.screen.query_one(Label).render())
        await pilot.press("y")
        await pilot.pause()
        await app.action_run("switch", loop)
        await pilot.pause()
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [ShareSettings(((f"pipeline.feedback_{loop}", value),))] * 2


@pytest.mark.asyncio
async def test_tabs_shrink_to_fit_node_name(make_dashboard, source: FakeSource) -> None:
    app = make_dashboard()
    async with app.run_test(size=(80, 24)) as pilot:
        await settle(app, pilot)
        assert "6 Health 7 Learning" in str(app.query_one(Header).render())
        long = "workstation-of-dana"
        source.now = change(
            source.now,
            nodes=(change(dashboard.NODE, name=long),),
            members=(change(dashboard.MEMBER, name=long),),
        )
        await app.look()
        shown = str(app.query_one(Header).render()).splitlines()[0]
        assert shown.rstrip().endswith(long) and "1 Overview" in shown and "Learning" not in shown
