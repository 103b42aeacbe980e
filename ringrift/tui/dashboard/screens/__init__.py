"""The dashboard's pages, one module each. Tabs, number keys and `--screen` follow `SCREENS`."""

from typing import Final

from ringrift.tui.dashboard.screens import (
    events,
    games,
    health,
    learning,
    logs,
    model_detail,
    models,
    node_detail,
    nodes,
    overview,
    settings,
    work,
    work_detail,
)

SCREENS: Final = tuple(
    module.PAGE
    for module in (overview, nodes, work, learning, models, health, events, games, settings)
)
PAGES: Final = {
    page.name: page
    for page in (*SCREENS, node_detail.PAGE, work_detail.PAGE, model_detail.PAGE, logs.PAGE)
}
