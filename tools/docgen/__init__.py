"""Generate the reference pages in docs/reference/ from the code. Run it with `make docs`.

Each page has a module that inspects the code and a Markdown template that holds its prose.
"""

from collections.abc import Callable
from pathlib import Path

from tools.docgen import cli, events, http_api, metrics, old_variables, problems, python_api
from tools.docgen.settings import render_settings_page

OUTPUT_DIRECTORY = Path(__file__).parents[2] / "docs/reference"
RENDERERS: dict[str, Callable[[], str]] = {
    "cli.md": cli.render_page,
    "events.md": events.render_page,
    "http-api.md": http_api.render_page,
    "metrics.md": metrics.render_page,
    "old-variables.md": old_variables.render_page,
    "problems.md": problems.render_page,
    "python-api.md": python_api.render_page,
    "settings.md": render_settings_page,
}
