"""The names, commands, flags, variables, routes, fields and metrics of each release still exist."""

import re
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path
from pkgutil import resolve_name

import httpx
import pytest
from msgspec import inspect

from ringrift.cli.main import build_parser
from ringrift.node.api.metric_catalog import METRICS, exported_name
from ringrift.node.runtime.settings import SECTIONS
from ringrift.wire.setting_names import display_field
from tests.support.node.process import NodeProcess
from tests.support.released.names import is_missing
from tests.support.released.releases import RELEASES
from tests.support.waiting import DEADLINE_S, wait_until
from tools.docgen.http_api import read_routes

HERE = Path(__file__).parent
PORTS = {"node": 8770, "sentinel": 8790}
LINES = {
    commit: (HERE / f"interfaces/{commit}.txt").read_text().splitlines() for commit in RELEASES
}


def released(prefix: str, commits: Iterable[str] = RELEASES) -> list[str]:
    """Return the rest of each recorded line that starts with this prefix."""
    lines = {line for commit in commits for line in LINES[commit] if line.startswith(prefix)}
    assert lines, prefix
    return sorted(line.removeprefix(prefix) for line in lines)


ROUTES = sorted({" ".join(line.split()[:2]) for line in released("http ")})


def has_field(kind: inspect.Type, path: list[str]) -> bool:
    """Return whether a type has a JSON path, such as `["models", "[]", "rating"]`."""
    match kind, path:
        case _, []:
            return True
        case inspect.UnionType(types=options), _:
            return any(has_field(option, path) for option in options)
        case inspect.StructType(tag_field=tag_field), [name] if name == tag_field:
            return True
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
    assert [name for name in released("python ") if is_missing(name)] == []


@pytest.mark.extended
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
        f"{section}_{name}".upper()
        for section, kind in SECTIONS.items()
        for field in kind.__struct_fields__
        for name in (field, display_field(section, field))
    }
    assert set(released("env RINGRIFT_")) - current == set()


def test_responses_keep_their_released_fields():
    documented = read_routes()
    for route in ROUTES:
        server, url = route.split()
        view = documented[f"GET {url}" if server == "node" else f"GET {url} ({server})"].response
        if view is None:
            continue  # Probes and metrics are flat, and are checked on a running node.
        kind = inspect.type_info(resolve_name(f"ringrift.{view}"))
        assert not has_field(kind, ["no_such_field"])
        for path in released(f"http {route} "):
            assert has_field(kind, path.replace("[]", ".[]").split(".")), f"{route} {path}"


def test_released_metrics_are_in_the_catalog():
    names = {*released("http node /metrics "), *released("http sentinel /metrics ")}
    assert names - set(map(exported_name, METRICS)) == set()


@pytest.mark.extended
def test_running_node_serves_released_routes_and_metrics():
    def get(route: str) -> httpx.Response:
        server, path = route.split()
        url = f"http://127.0.0.1:{PORTS[server] + site.offset}{path}"
        return httpx.get(url, timeout=DEADLINE_S, trust_env=False).raise_for_status()

    def list_names(route: str) -> set[str]:
        if route.endswith("/metrics"):
            return set(re.findall(r"^# TYPE (\S+)", get(route).text, re.MULTILINE))
        return set(get(route).json())

    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        shutil.copytree(HERE / "laptop", site.data)
        with site.client, site.running("ringrift.node.lifecycle.sentinel"):
            site.until(lambda status: status.readiness == "ready" and bool(status.configs))
            wait_until(lambda: get("sentinel /status").json()["resilience_score"] is not None)
            for route in ROUTES:
                # Later lists include metrics that only a busy node has.
                commits = ["93622d3"] if route == "node /metrics" else RELEASES
                top_level = {
                    path for path in released(f"http {route} ", commits) if "." not in path
                }
                assert top_level - list_names(route) == set(), route
