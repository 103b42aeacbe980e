"""The models screen: configuration selection and promotion verdicts."""

import dashboard
import pytest
import twelve
from dashboard import change, sha
from fake_source import FakeSource
from tui_support import SIZE, settle

from ringrift.tui.listing import ListingView
from ringrift.tui.screens import ConfigStrip, standing
from ringrift.wire.actions import SetConfigMode
from ringrift.wire.views import VerdictView

OTHER = change(dashboard.MODELS.models[0], config="hex8_3p", sha256=sha(77), generation=1)
TWO = change(dashboard.MODELS, models=(*dashboard.MODELS.models, OTHER))


@pytest.fixture
def many(source: FakeSource) -> FakeSource:
    """Set up twelve configurations, two of which have models."""
    source.now, source.networks = twelve.STATUS, TWO
    return source


def get_selector_text(app) -> str:
    return app.query_one(ConfigStrip).render().plain


def networks(app) -> list[str]:
    return [row.key for row in app.query_one("#networks", ListingView)._listing.rows]


@pytest.mark.asyncio
async def test_model_list_and_chart_show_selected_configuration(make_dashboard, many) -> None:
    app = make_dashboard(first_screen="models")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("down")
        assert "[hex8_2p]" in get_selector_text(app) and len(networks(app)) == 6
        await pilot.press("l")
        await pilot.pause()
        assert "[hex8_3p]" in get_selector_text(app) and networks(app) == [OTHER.sha256]
        assert app.query_one("#curve")._plot.about.startswith("hex8_3p")
        await pilot.press("l", "p", "y")  # a configuration without models can be paused
        await pilot.pause()
        assert many.asked == [SetConfigMode(config="hex8_4p", mode="paused")]
        assert networks(app) == [] and not app.query_one("#network").display
        await pilot.press("h", "h")
        await pilot.pause()
        assert app.query_one("#networks", ListingView).selected.key == sha(
            6
        )  # back to the newest model
        await pilot.press("h")
        await pilot.pause()
        assert "[hexagonal_4p]" in get_selector_text(app)


@pytest.mark.asyncio
@pytest.mark.parametrize("width", [40, 80, 120, 200])
async def test_selector_shows_current_configuration_at_any_width(
    make_dashboard, many, width: int
) -> None:
    app = make_dashboard(first_screen="models")
    async with app.run_test(size=(width, 24)) as pilot:
        await settle(app, pilot)
        for config in twelve.CONFIGS:
            assert (
                f"[{config.name}]" in get_selector_text(app)
                and len(get_selector_text(app)) <= width
            )
            await pilot.press("l")


@pytest.mark.asyncio
async def test_selector_is_hidden_for_single_configuration(
    make_dashboard, source: FakeSource
) -> None:
    source.now = change(source.now, configs=(dashboard.LEARNS,))
    app = make_dashboard(first_screen="models")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        assert not app.query_one(ConfigStrip).display


@pytest.mark.asyncio
async def test_the_selected_configuration_is_the_same_on_every_screen(make_dashboard, many) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        app.query_one("#configs").focus()
        await pilot.press("down", "2")
        await pilot.pause()
        assert networks(app) == [OTHER.sha256]
        await pilot.press("l", "7")
        await pilot.pause()
        assert app.query_one("#ages", ListingView).selected.key == "hex8_4p"
        await pilot.press("up", "1")
        await pilot.pause()
        assert app.query_one("#configs", ListingView).selected.key == "hex8_3p"


@pytest.mark.asyncio
@pytest.mark.parametrize(("subject", "about"), [("config", "square8_3p"), ("work", "66")])
async def test_problem_links_to_models_of_its_configuration(
    make_dashboard, many, subject: str, about: str
) -> None:
    problem = change(dashboard.PROBLEMS[0], subject=subject, about=about)
    many.now = change(many.now, problems=(problem,))
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("exclamation_mark", "enter", "2")
        await pilot.pause()
        assert "[square8_3p]" in get_selector_text(app)


MODELS = dashboard.MODELS.models
UNDECIDED = VerdictView("undecided", sha(5), (), "generation 8 came before it was measured")


@pytest.mark.parametrize(
    ("model", "told"),
    [
        (MODELS[0], f"Not champion any more: generation 5 ({sha(5)[:8]}) is now"),
        (
            MODELS[3],
            'Not champion: rejected by the check "against champion", which found 22 of 40 (55.0%)',
        ),
        (MODELS[4], f"Champion, promoted over {sha(3)[:8]}"),
        (MODELS[5], "Not champion: still being measured, met random-1, heuristic-1"),
        (change(MODELS[5], matches=()), "Not champion: still being measured, not a match yet"),
        (
            change(MODELS[5], status="retired", verdict=UNDECIDED),
            "Not champion: generation 8 came before it was measured",
        ),
        (
            change(MODELS[4], verdict=VerdictView("promoted", None, (), "an operator chose it")),
            "Champion: an operator chose it",
        ),
    ],
)
def test_verdict_summary_explains_promotion_decision(model, told: str) -> None:
    assert standing(model, MODELS) == told


def test_model_from_another_configuration_is_not_a_successor() -> None:
    assert standing(OTHER, TWO.models) == "Not champion any more: nobody is now"
