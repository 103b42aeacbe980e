"""Generate the table of the previous system's variables from the warnings about them."""

from ringrift.settings.legacy_variables import REPLACEMENTS
from tools.docgen.markdown import fill_template, format_names, format_table


def render_page() -> str:
    """Return the contents of old-variables.md."""
    rows = ((format_names(patterns), advice) for patterns, advice in REPLACEMENTS.items())
    table = format_table(("Previous, without `RINGRIFT_`", "Now"), rows)
    return fill_template("old-variables.md", variables=table)
