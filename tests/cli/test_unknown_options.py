"""Every command reports an unknown option as one."""

import re
import tempfile
from collections.abc import Iterator

import pytest
from cyclopts import App

from ringrift.base.errors import UserError
from ringrift.cli.main import build_parser
from ringrift.cli.shared.unknown_commands import SYNONYMS, reject_unknown_command
from ringrift.cli.shared.unknown_options import reject_unknown_options
from tests.support.cli import ringrift


def walk(app: App, *words: str) -> Iterator[tuple[tuple[str, ...], App]]:
    yield words, app
    for name in app:
        if not name.startswith("-"):
            yield from walk(app[name], *words, name)


@pytest.fixture
def home(monkeypatch) -> Iterator[None]:
    """Replace the home directory, in which a failed `join` leaves a marker."""
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        monkeypatch.setenv("HOME", directory)
        yield


@pytest.mark.extended
def test_every_command_reports_an_unknown_option(home):
    for words, _ in walk(build_parser()):
        for option in ("--nonsense", "-z"):
            result = ringrift(*words, option)
            assert result.returncode == 2, words
            assert result.stderr.startswith(f"Unknown option: {option}. "), words


@pytest.mark.extended
def test_every_declared_option_is_accepted():
    parser = build_parser()
    for words, app in walk(parser):
        if app.default_command is not None:
            names = [name for it in app.assemble_argument_collection() for name in it.names]
            reject_unknown_options(parser, [*words, *names])


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        (("status", "--jsno"), "--jsno. Did you mean --json?"),
        (("drain", "gpu-1", "--yes=1"), "--yes. Run `ringrift drain --help` to list the options."),
        (("models", "--json"), "--json. Run `ringrift models --help` to list the commands."),
    ],
)
def test_error_suggests_a_fix(arguments, hint):
    assert ringrift(*arguments).stderr == f"Unknown option: {hint}\n"


@pytest.mark.parametrize(
    "arguments",
    [
        ("drain", "-nit-788712"),
        ("drain", "--", "--yes"),
        ("drain", "-nit"),
        ("drain", "-z", "--help"),
    ],
)
def test_values_and_help_are_not_unknown_options(arguments):
    reject_unknown_options(build_parser(), arguments)


@pytest.mark.parametrize(
    ("typed", "usage"),
    [
        ("promote --help --data a", "promote"),
        ("join -h --json", "join"),
        ("--help promote --json", "promote"),
        ("models -h list --all", "models list"),
    ],
)
def test_help_may_precede_other_options(typed, usage):
    result = ringrift(*typed.split())
    assert result.returncode == 0
    assert result.stdout.startswith(f"Usage: ringrift {usage} ")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("stauts", "status"),
        ("nodes", "members"),
        ("elect", "operator raft transfer"),
        ("models lsit", "models list"),
        ("models --help lsit", "models list"),
        ("remote sett", "remote set"),
        ("xyzzy", "--help"),
    ],
)
def test_unknown_command_is_reported_before_its_options(typed, meant):
    result = ringrift(*typed.split(), "--data", "a")
    assert result.returncode == 2
    assert result.stderr.startswith("Unknown command")
    assert f"`ringrift {meant}`" in result.stderr


@pytest.mark.parametrize(
    "typed", ["train", "drian", "stpo", "top", "restrat", "games dorp", "fleet destory", "revok"]
)
def test_mistyped_command_never_suggests_a_destructive_one(typed):
    with pytest.raises(UserError) as raised:
        reject_unknown_command(build_parser(), typed.split())
    assert not re.search("drain|stop|restart|restore|drop|destroy|revoke", str(raised.value))


def test_synonyms_lead_to_commands():
    parser = build_parser()
    for command in SYNONYMS.values():
        _, _, rest = parser.parse_commands(command.split())
        assert all(word.startswith("--") or word.isupper() for word in rest)
