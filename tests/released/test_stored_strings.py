"""Stored strings are part of the state digest, so rewording one makes mixed clusters diverge."""

import ast
import re
import string
import sys
import typing
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from ringrift.cluster.state import commands, formats, legacy_messages, messages
from ringrift.cluster.state.table import encode_row
from tests.support.released.scenarios import FIRST_FORMAT, transcript_path
from tests.support.released.transcript import RestoringTranscript, Transcript, render, run

STATE_PACKAGE = Path(formats.__file__).parent

# Modules, classes, functions and constants whose strings never reach a row.
UNSTORED_SCOPES = {
    "features.py",
    "snapshot.py",
    "oversized_rows.py",
    "messages.py",
    "legacy_messages.py",  # Pinned by the transcripts, because every code is reached.
    "SINCE",
    "FormatError",
    "_required_format",
    "truncate_reason",
    "iter_needed_files",
    "list_served_models",
    "champion_before",
    "node_mode",
    "model_status",
    "_ACTIONS",
    "_SHA256_DIGITS",
}
UNSTORED_STRINGS = {
    # Only an event carries it.
    "played on {} since it last passed the known-answer check",
    # A pattern for names.
    "builtin-[0-9a-f]{12}",
    # Encoding options.
    "big",
    "deterministic",
    # A default that is stored only inside a work item, and a rejection code.
    "uniform",
    "gpu_memory",
    # The search rule of a self-play item that stores none.
    "halving",
    # Opponents that are stored only as the work items and matches that name them.
    "anchor-2",
    "anchor-32",
    "anchor-128",
    # A type, and the name of a struct whose fields are checked.
    "tuple[object, ...]",
    "command",
    # Used only in events.
    "{} restarted",
    "another voter",
    "{} was revoked",
    "it is the champion",
    "shards retired at entry {}",
    "{} is {}, expected {}",
    "stopped after {} of {} openings",
}

each_scenario = pytest.mark.parametrize("scenario", FIRST_FORMAT)


@each_scenario
def test_results_and_digests_match_the_recording(scenario):
    recorded = transcript_path(scenario).read_text("utf-8")
    actual = render(scenario, FIRST_FORMAT[scenario], formats.NEWEST)
    assert actual.splitlines() == recorded.splitlines(), "see tests/released/README.md"


@pytest.mark.extended
@each_scenario
def test_restoring_a_snapshot_changes_no_result(scenario):
    assert run(scenario, formats.NEWEST, RestoringTranscript) == run(scenario, formats.NEWEST)


def test_every_command_is_recorded():
    recorded = "".join(transcript_path(scenario).read_text("utf-8") for scenario in FIRST_FORMAT)
    tags = {command.__struct_config__.tag for command in typing.get_args(commands.Command)}
    assert tags == set(re.findall(r"^ *\d+ \w{12} (\w+)", recorded, re.MULTILINE))


@pytest.mark.extended
def test_every_string_in_the_state_package_is_pinned():
    stored, executed = trace_scenarios()
    unpinned, exempt = [], set()
    for path in sorted(STATE_PACKAGE.rglob("*.py")):
        if path.name in UNSTORED_SCOPES:
            continue
        for literal, in_function in string_literals(ast.parse(path.read_text("utf-8"))):
            template = template_of(literal)
            pattern = ".*".join(re.escape(part) for part in template.split("{}") if part)
            reached = not in_function or (str(path), literal.lineno) in executed
            if template in UNSTORED_STRINGS:
                exempt.add(template)
            elif pattern and not (reached and re.search(pattern, stored)):
                unpinned.append(f"{path.name}:{literal.lineno}: {template!r}")
    advice = "Add a scenario that stores each string, or list it as unstored:"
    assert not unpinned, "\n".join([advice, *unpinned])
    assert exempt == UNSTORED_STRINGS


@pytest.mark.extended
def test_rewording_a_message_changes_no_digest(monkeypatch):
    before = [run(scenario, formats.NEWEST) for scenario in FIRST_FORMAT]
    monkeypatch.setattr(messages, "TEMPLATES", dict.fromkeys(messages.TEMPLATES, "reworded"))
    assert [run(scenario, formats.NEWEST) for scenario in FIRST_FORMAT] == before


@pytest.mark.extended
def test_every_code_has_a_template_that_uses_only_its_arguments(monkeypatch):
    created, create = {}, messages.Message.of

    def record(code, /, **arguments):
        created[code] = set(arguments)
        return create(code, **arguments)

    monkeypatch.setattr(messages.Message, "of", record)
    for scenario, first_format in FIRST_FORMAT.items():
        for state_format in list_coded_formats(first_format):
            run(scenario, state_format)
    assert created.keys() == messages.TEMPLATES.keys() >= legacy_messages.TEMPLATES.keys()
    for code, template in messages.TEMPLATES.items():
        fields = {name for _, name, _, _ in string.Formatter().parse(template) if name}
        assert fields <= created[code], code


def list_coded_formats(first_format: int) -> set[int]:
    """Return the formats that together produce every code. Format 15 replaced some of them."""
    return {max(first_format, formats.CHECKED_REPORTS - 1), formats.NEWEST}


def trace_scenarios() -> tuple[str, set[tuple[str, int]]]:
    """Run all scenarios. Return the strings they store, one per line, and the executed lines."""
    stored = set[str]()
    rows = set[bytes]()
    executed = set[tuple[str, int]]()
    package = str(STATE_PACKAGE)

    class Collector(Transcript):
        def _apply(self, *arguments):
            previous = sys.gettrace()
            sys.settrace(trace)
            try:
                applied = super()._apply(*arguments)
            finally:
                sys.settrace(previous)
            stored.update(strings_in(msgspec.to_builtins(applied.result)))
            for table in self.state.tables().values():
                rows.update(encode_row(key, row) for key, row in table.items())
            return applied

    def trace(frame, event, argument):
        if not frame.f_code.co_filename.startswith(package):
            return None
        executed.add((frame.f_code.co_filename, frame.f_lineno))
        return trace

    for scenario, first_format in FIRST_FORMAT.items():
        for state_format in {first_format, *list_coded_formats(first_format)}:
            run(scenario, state_format, Collector)
    for row in rows:
        stored.update(strings_in(msgspec.msgpack.decode(row)))
    return "\n".join(stored), executed


def strings_in(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list | tuple):
        for item in value.items() if isinstance(value, dict) else value:
            yield from strings_in(item)


def string_literals(node: ast.AST, in_function: bool = False) -> Iterator[tuple[ast.expr, bool]]:
    """Yield each string literal that could be stored, and whether it is inside a function."""
    match node:
        case ast.Expr(value=ast.Constant()) | ast.Assert() | ast.Raise() | ast.Compare():
            return
        case ast.Subscript(value=ast.Name(id="Literal" | "Annotated")):
            return
        case ast.Call(func=ast.Name(id="TypeVar" | "Table")):
            return
        case (
            ast.FunctionDef(name=name)
            | ast.ClassDef(name=name)
            | ast.AnnAssign(target=ast.Name(id=name))
        ) if name in UNSTORED_SCOPES:
            return
        case ast.Constant(value=str()):
            yield node, in_function
            return
        case ast.JoinedStr(values=values):
            yield node, in_function
            children = [part.value for part in values if isinstance(part, ast.FormattedValue)]
        case ast.FunctionDef(body=children):
            in_function = True
        case ast.ClassDef(body=children):
            pass
        case _:
            children = ast.iter_child_nodes(node)
    for child in children:
        yield from string_literals(child, in_function)


def template_of(literal: ast.expr) -> str:
    """Return the text of a literal, with `{}` for each interpolated value."""
    parts = literal.values if isinstance(literal, ast.JoinedStr) else [literal]
    return "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in parts)
