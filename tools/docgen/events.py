"""Generate the event reference from the event types."""

from typing import get_args

from ringrift.wire.events import AnyEvent
from tools.docgen.docstrings import parse_docstring
from tools.docgen.markdown import fill_template, format_table
from tools.docgen.schemas import SchemaRenderer, inspect_struct


def render_page() -> str:
    """Return the contents of events.md."""
    rows = sorted(map(_describe_event, get_args(AnyEvent)))
    return fill_template("events.md", events=format_table(("Name", "Description", "Fields"), rows))


def _describe_event(cls: type) -> tuple[str, str, str]:
    struct, schemas = inspect_struct(cls), SchemaRenderer()
    description, _ = parse_docstring(cls)
    fields = (f"`{field.name}` ({schemas.format_type(field.type)})" for field in struct.fields)
    return f"`{struct.tag}`", description, ", ".join(fields).replace(" (string)", "")
