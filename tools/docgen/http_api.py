"""Generate the HTTP reference from routes.toml, the wire types and the result codes."""

import re
from pathlib import Path
from pkgutil import resolve_name
from typing import Literal, get_args

import msgspec

from ringrift.cluster.state import messages
from ringrift.wire.actions import ActionRequest
from ringrift.wire.join import Role
from ringrift.wire.views import ErrorView
from tools.docgen.markdown import fill_template, format_table, join_blocks, link_to_heading
from tools.docgen.schemas import SchemaRenderer, inspect_struct

Listener = Literal["loopback", "socket", "peer", "probe", "sentinel"]


class Route(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry in routes.toml.

    Attributes:
        roles: The roles that may use the route on the peer port.
        request: The body's struct as `module:name`, relative to `ringrift`.
        response: The struct returned with status 200, in the same form.
        statuses: Other responses, except for the errors that all routes share.
    """

    description: str
    listeners: tuple[Listener, ...]
    roles: tuple[Literal[Role, "any member", "anyone"], ...] = ("any member",)
    request: str | None = None
    response: str | None = None
    query: dict[str, str] = {}
    headers: dict[str, str] = {}
    statuses: dict[int, str] = {}


def read_routes() -> dict[str, Route]:
    """Return the routes by title, such as `GET /status`."""
    content = Path(__file__).with_name("routes.toml").read_bytes()
    return msgspec.toml.decode(content, type=dict[str, Route])


def render_page() -> str:
    """Return the contents of http-api.md."""
    routes, schemas = read_routes(), SchemaRenderer()
    index = (
        (
            link_to_heading(title),
            ", ".join(route.listeners),
            ", ".join(route.roles) if "peer" in route.listeners else "n/a",
        )
        for title, route in routes.items()
    )
    actions = sorted((str(inspect_struct(cls).tag), cls) for cls in get_args(ActionRequest))
    return fill_template(
        "http-api.md",
        error=schemas.link(ErrorView),
        index=format_table(("Route", "Listeners", "Roles on the peer port"), index),
        routes=join_blocks(*(_render_route(*entry, schemas) for entry in routes.items())),
        action_index=format_table(
            ("Action", "Python class"),
            ((link_to_heading(tag), f"`{cls.__name__}`") for tag, cls in actions),
        ),
        actions=join_blocks(*(schemas.render_struct(cls, tag) for tag, cls in actions)),
        codes=_render_result_codes(),
        objects=schemas.render_linked(),  # Must be last: the sections above add links.
    )


def _render_route(title: str, route: Route, schemas: SchemaRenderer) -> str:
    def link(struct: str) -> str:
        return schemas.link(resolve_name(f"ringrift.{struct}"))

    parameters = [
        *((f"`{name}`", "query", text) for name, text in route.query.items()),
        *((f"`{name}`", "header", text) for name, text in route.headers.items()),
    ]
    statuses = {200: link(route.response), **route.statuses} if route.response else route.statuses
    return join_blocks(
        f"### `{title}`",
        route.description,
        f"Request body: {link(route.request)}." if route.request else "",
        format_table(("Parameter", "In", "Description"), parameters),
        format_table(("Status", "Response"), ((str(code), statuses[code]) for code in statuses)),
    )


def _render_result_codes() -> str:
    """List the refusal codes. Responses never include the code of a successful result."""
    modules = Path(messages.__file__).parent.glob("*.py")
    source = "".join(module.read_text(encoding="utf-8") for module in modules)
    codes = sorted(set(re.findall(r'Refused\.of\(\s*"(\w+)"', source)))
    rows = ((f"`{code}`", _format_message(messages.TEMPLATES[code])) for code in codes)
    return format_table(("Code", "Message"), rows)


def _format_message(template: str) -> str:
    return re.sub(r"{(\w+)[^}]*}", lambda match: match[1].upper(), template)
