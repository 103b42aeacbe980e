"""The commands, flags, variables, routes, fields and metrics of 93622d3 still exist."""

import re
import shutil
import tempfile
from pathlib import Path

import httpx
import pytest
from msgspec import inspect

from ringrift.cli.main import build_parser
from ringrift.node.runtime.settings import SECTIONS
from ringrift.wire.views import ModelsView, SentinelView, StatusView
from tests.support.node.process import NodeProcess
from tests.support.released.names import is_missing
from tests.support.waiting import DEADLINE_S

HERE = Path(__file__).parent
PORTS = {"node": 8770, "sentinel": 8790}
VIEWS = {"node /status": StatusView, "node /models": ModelsView, "sentinel /status": SentinelView}


def released(prefix: str) -> list[str]:
    """Return the rest of each recorded line that starts with this prefix."""
    lines = (HERE / "interfaces-93622d3.txt").read_text().splitlines()
    found = [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]
    assert found, prefix
    return found


def has_field(kind: inspect.Type, path: list[str]) -> bool:
    """Return whether a type has a JSON path, such as `["models", "[]", "rating"]`."""
    match kind, path:
        case _, []:
            return True
        case inspect.UnionType(types=options), _:
            return any(has_field(option, path) for option in options)
        case inspect.StructType(fields=fields), [name, *rest]:
            return any(
                field.encode_name == name and has_field(field.type, rest) for field in fields
            )
        case inspect.CollectionType(item_type=item), ["[]", *rest]:
            return has_field(item, rest)
        case inspect.DictType(value_type=value), [_, *rest]:
            return has_field(value, rest)
        case _:
            return False


def test_python_names_accept_their_released_arguments():
    assert [name for name in released("python ringrift.") if is_missing(name)] == []


def test_commands_accept_their_released_flags():
    root, lines, current = build_parser(), released("cli "), set()
    for command in (line for line in lines if " --" not in line):
        app = root
        for word in command.split():
            app = app[word]
        current.add(command)
        if app.default_command is not None:
            arguments = app.assemble_argument_collection()
            current |= {f"{command} {flag}" for argument in arguments for flag in argument.names}
    assert set(lines) - current == set()


def test_released_environment_variables_still_map_to_settings():
    current = {
        f"{section}_{field}".upper()
        for section, kind in SECTIONS.items()
        for field in kind.__struct_fields__
    }
    assert set(released("env RINGRIFT_")) - current == set()


def test_responses_keep_their_released_fields():
    for route, view in VIEWS.items():
        kind = inspect.type_info(view)
        assert not has_field(kind, ["no_such_field"])
        for path in released(f"http {route} "):
            assert has_field(kind, path.replace("[]", ".[]").split(".")), f"{route} {path}"


@pytest.mark.extended
def test_running_node_serves_released_routes_and_metrics():
    def get(route: str) -> httpx.Response:
        server, path = route.split()
        url = f"http://127.0.0.1:{PORTS[server] + site.offset}{path}"
        return httpx.get(url, timeout=DEADLINE_S, trust_env=False).raise_for_status()

    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        shutil.copytree(HERE / "laptop", site.data)
        with site.client, site.running("ringrift.node.lifecycle.sentinel"):
            site.until(lambda status: status.readiness == "ready" and bool(status.configs))
            for route in (*VIEWS, "node /health", "sentinel /health"):
                top_level = {path for path in released(f"http {route} ") if "." not in path}
                assert top_level <= get(route).json().keys(), route
            metrics = re.findall(r"^# TYPE (\S+)", get("node /metrics").text, re.MULTILINE)
    assert set(released("http node /metrics ")) - set(metrics) == set()
