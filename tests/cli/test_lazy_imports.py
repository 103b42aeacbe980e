"""Commands do not import heavy packages that they do not need."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.extended

HEAVY = ("torch", "numba", "numpy", "textual", "httpx", "trio")
MAIN = "import sys; sys.argv = ['ringrift', {arguments}]; from ringrift.cli.main import main\n"


def heavy_imports(script: str) -> set[str]:
    """Run a script in a new process and return the heavy packages that it imported."""
    tail = f"\nprint('LOADED', *[name for name in {HEAVY!r} if name in sys.modules])"
    done = subprocess.run(
        [sys.executable, "-c", script + tail], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return set(done.stdout.strip().splitlines()[-1].split()[1:])


def imports_of_command(*arguments: str) -> set[str]:
    quoted = ", ".join(repr(argument) for argument in arguments)
    run = "try:\n    main()\nexcept SystemExit:\n    pass"
    return heavy_imports(MAIN.format(arguments=quoted) + run)


def test_probe_detects_heavy_import() -> None:
    assert heavy_imports("import sys, numpy") == {"numpy"}


@pytest.mark.parametrize("arguments", [("--help",), ("--version",), ("nonsense",)])
def test_cli_imports_no_heavy_packages(arguments: tuple[str, ...]) -> None:
    assert imports_of_command(*arguments) == set()


def test_main_help_does_not_import_parser() -> None:
    page = MAIN.format(arguments="'--help'") + "main()\n"
    check = "assert not {'cyclopts', 'rich', 'msgspec'} & sys.modules.keys()"
    assert heavy_imports(page + check) == set()


@pytest.mark.parametrize(
    "command",
    ["up", "node", "tui", "status", "events", "drain", "doctor", "sim", "play", "selfplay"],
)
def test_command_help_imports_no_heavy_packages(command: str) -> None:
    assert imports_of_command(command, "--help") == set()


def test_status_imports_only_http_client() -> None:
    # httpcore looks for trio when it opens a connection.
    assert imports_of_command("status", "--data", "/nonexistent-ringrift") == {"httpx", "trio"}


def test_plain_text_rendering_does_not_import_textual() -> None:
    assert heavy_imports("import sys, ringrift.tui.dashboard.run") == {"httpx"}


def test_doctor_imports_only_httpx() -> None:
    assert heavy_imports("import sys, ringrift.doctor.runner") == {"httpx"}


def test_client_does_not_import_node() -> None:
    script = (
        "import sys, ringrift.client\nassert not any('ringrift.node' in m for m in sys.modules)"
    )
    assert heavy_imports(script) == {"httpx"}
