"""The reference pages are current and complete.

The completeness tests inspect the code without the generator, so they also catch its omissions.
"""

import inspect
import re
import tempfile
from collections.abc import Iterator
from operator import attrgetter
from pathlib import Path

import pytest
from cyclopts import App

import ringrift
from ringrift.cli.main import build_parser
from ringrift.node.net import access
from ringrift.serve import metrics as serve_metrics
from ringrift.settings.directory import NodePaths
from ringrift.wire import pairing
from tests.support.cli import ringrift as run_cli
from tests.support.manual import PACKAGE, read_reference, read_source
from tools.docgen import RENDERERS


def read_sections(page: str) -> dict[str, str]:
    """Return the text under each heading that consists of a code span."""
    parts = re.split(r"^#+ `(.*)`$", read_reference(page), flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def find_row_names(text: str) -> set[str]:
    return set(re.findall(r"^\| `([^`]+)`", text, re.MULTILINE))


def walk_commands(app: App, *path: str) -> Iterator[tuple[str, App]]:
    if app.default_command is not None:
        yield " ".join(path), app
    for name in app:
        if not name.startswith("-") and app[name].show:
            yield from walk_commands(app[name], *path, name)


@pytest.mark.extended
@pytest.mark.parametrize("page", RENDERERS)
def test_generated_page_is_current(page):
    assert read_reference(page).split("\n") == RENDERERS[page]().split("\n"), "Run `make docs`"


@pytest.mark.parametrize("page", ["cli.md", "events.md", "http-api.md", "python-api.md"])
def test_page_has_no_blank_descriptions_or_raw_docstring_sections(page):
    pattern = r"^(?:.*\| +\||-{4,}|Args:|Attributes:|Returns:|Raises:)$"
    assert re.findall(pattern, read_reference(page), re.MULTILINE) == []


@pytest.mark.extended
def test_every_command_has_an_example_and_describes_its_flags():
    sections = read_sections("cli.md")
    for name, command in walk_commands(build_parser()):
        assert f"```sh\nringrift {name}" in sections[name]
        listed = "".join(re.findall(r"^(?:\|[^|]*|\[Common.*)", sections[name], re.MULTILINE))
        for argument in command.assemble_argument_collection(parse_docstring=True):
            if argument.show:
                assert argument.parameter.help, (name, argument.name)
                # The reference omits the `--empty-` form that the parser adds to list options.
                flags = {flag for flag in argument.names if not flag.startswith("--empty-")}
                assert flags <= set(re.findall(r"`([\w-]+)", listed)), name


@pytest.mark.extended
def test_every_route_is_documented():
    source = read_source(PACKAGE / "node")
    declared = re.findall(r'\bApiRoute\(\s*"(\w+)",\s*(?:\w+\.)?("[^"]+"|\w+)', source)
    assert len(declared) == len(re.findall(r"(?<!class )\bApiRoute\(", source))
    constants = vars(access) | vars(pairing)
    routes = {
        (method, constants.get(path, path).strip('"').replace(":path", ""))
        for method, path in declared
    } | {("PUT", "/blobs/{sha256}")}  # Uploads bypass the router.
    titles = (title for title in read_sections("http-api.md") if " /" in title)
    assert {tuple(title.split()[:2]) for title in titles} == routes


def test_every_query_parameter_and_error_status_is_documented():
    source, page = read_source(PACKAGE / "node"), read_reference("http-api.md")
    parameters = re.findall(r'(?:query|query_params|parameters)\.get(?:list)?\("(\w+)"', source)
    parameters += re.findall(r'parse_flag\([\w.]+, "(\w+)"', source)
    assert set(re.findall(r"`(\w+)` \| query", page)) == set(parameters)
    statuses = re.findall(r"RequestError\(\s*(\d+)", source)
    assert set(statuses) <= set(re.findall(r"^\| (\d+)", page, re.MULTILINE))


def test_every_action_is_documented():
    tags = re.findall(r'tag="(\w+)"', (PACKAGE / "wire/actions.py").read_text())
    assert {title for title in read_sections("http-api.md") if title.islower()} == set(tags)


def test_every_refusal_code_is_documented():
    # This pattern also matches computed codes, which the generator would miss.
    codes = re.findall(r'Refused\.of\(\s*"?([^,)]+?)"?\s*[,)]', read_source(PACKAGE))
    section = read_reference("http-api.md").partition("## Result codes")[2].partition("##")[0]
    assert find_row_names(section) == set(codes)


def test_every_event_is_documented():
    tags = re.findall(r'tag="(\w+)"', (PACKAGE / "wire/events.py").read_text())
    assert find_row_names(read_reference("events.md")) == set(tags)


def test_every_metric_is_documented():
    names = re.findall(r'"(ringrift_\w+)"', read_source(PACKAGE / "node/api"))
    for group in (serve_metrics.COUNTERS, serve_metrics.GAUGES, serve_metrics.HISTOGRAMS):
        names += [serve_metrics.PREFIX + name for name in group]
    documented = find_row_names(read_reference("metrics.md"))
    assert {name.removesuffix("_total") for name in documented} == set(names)


def test_every_public_function_describes_its_parameters():
    sections = read_sections("python-api.md")
    assert {title for title in sections if "." not in title} == set(ringrift.__all__)
    missing = [
        (title, parameter)
        for title, text in sections.items()
        if "```text" in text
        for parameter in inspect.signature(attrgetter(title)(ringrift)).parameters
        if parameter != "self" and not re.search(rf"- `\**{parameter}`: ", text)
    ]
    assert missing == []


def test_every_data_file_is_documented():
    names = {path.name for path in vars(NodePaths(Path())).values()} - {""}
    names |= set(re.findall(r'_(?:FILE|LOG) = "([\w.]+)"', read_source(PACKAGE / "node")))
    assert names - set(re.findall(r"`([\w.-]+)/?`", read_reference("data-directory.md"))) == set()


@pytest.mark.parametrize("command", ["status --no-such-option", "pause no_such_config"])
def test_invalid_usage_exits_with_the_documented_code(command):
    with tempfile.TemporaryDirectory(prefix="rr-") as empty:
        assert run_cli(*command.split(), "--data", empty).returncode == 2
