"""Model promotion, rollback, evaluation and training from the dashboard."""

import dashboard
import pytest
from dashboard import change, sha
from fake_source import FakeSource
from textual.events import Key
from textual.widgets import Input, Label
from tui_support import SIZE, get_notifications, settle

from ringrift.tui.dialogs import Confirm
from ringrift.wire.actions import AddEvaluation, AddTraining, SetChampion, SetConfigMode


def make_promotion(generation: int) -> SetChampion:
    return SetChampion(config="hex8_2p", model=sha(generation))


def match(generation: int, opponent: int) -> AddEvaluation:
    return AddEvaluation(config="hex8_2p", opponent=sha(opponent), model=sha(generation))


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("screen", "keys", "words", "request_"),
    [
        ("models", ["P"], "generation 6", make_promotion(6)),
        ("models", ["down", "down", "P"], "replaces generation 5", make_promotion(4)),
        ("models", ["B"], "Generation 3", SetChampion(config="hex8_2p")),
        ("overview", ["B"], "Generation 3", SetChampion(config="hex8_2p")),
        ("models", ["down", "V"], "It meets generation 4", match(5, 4)),
        ("models", ["T"], "Train hex8_2p now", AddTraining(config="hex8_2p")),
        ("learning", ["down", "T"], "Train square8_3p", AddTraining(config="square8_3p")),
        ("models", ["p"], "hex8_2p", SetConfigMode(config="hex8_2p", mode="paused")),
    ],
)
async def test_champion_is_set_by_key_after_confirmation(
    make_dashboard, source: FakeSource, screen, keys: list[str], words: str, request_: object
) -> None:
    app = make_dashboard(first_screen=screen)
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press(*keys)
        await pilot.pause()
        assert isinstance(app.screen, Confirm)
        assert words in str(app.screen.query_one(Label).render())
        assert source.asked == []
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [request_]


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("typed", "answer"),
    [
        (f"promote hex8_2p {sha(4)[:6].upper()}", make_promotion(4)),
        (f"promote {sha(4)[:6]}", make_promotion(4)),
        ("rollback hex8_2p", SetChampion(config="hex8_2p")),
        ("roll back HEX8_2P", SetChampion(config="hex8_2p")),
        (f"promote {sha(5)[:8]}", "is champion of hex8_2p already"),
        (f"promote square8_3p {sha(4)[:6]}", "there is no network"),
        (f"measure hex8_2p {sha(4)[:6]}", match(4, 5)),
        (f"measure {sha(6)[:8]}", "generation 6 (b54cda26) is being measured already"),
        ("train square8_3p", AddTraining(config="square8_3p")),
        ("promote zzzz", "there is no network 'zzzz'"),
        ("rollback square8_3p", "has no champion"),
        ("rollback hex9", "there is no config 'hex9'"),
    ],
)
async def test_champion_is_set_by_name(
    make_dashboard, source: FakeSource, typed: str, answer: object
) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("colon")
        app.screen.query_one(Input).value = typed
        await pilot.press("enter")
        await pilot.pause()
        await pilot.press("y")
        await pilot.pause()
        if isinstance(answer, str):
            assert source.asked == [] and answer in get_notifications(app)[0]
        else:
            assert source.asked == [answer]


@pytest.mark.asyncio
async def test_promotion_is_unavailable_without_models(make_dashboard, source: FakeSource) -> None:
    source.networks = change(dashboard.MODELS, models=())
    app = make_dashboard(first_screen="models")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("P")
        await pilot.pause()
        assert get_notifications(app) == ["select a network first; key 2 lists them"]


@pytest.mark.asyncio
async def test_rollback_is_refused_if_the_champion_changed_during_confirmation(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("B")
        await pilot.pause()
        configs = tuple(change(config, champion=sha(6)) for config in dashboard.STATUS.configs)
        source.now = change(dashboard.STATUS, configs=configs)
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == []


@pytest.mark.asyncio
async def test_command_prompt_keeps_type_ahead(make_dashboard) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        for key in (Key("colon", ":"), *(Key(letter, letter) for letter in "rollback")):
            app.post_message(key)
        await pilot.pause()
        await pilot.pause()
        assert app.screen.query_one(Input).value == "rollback"
