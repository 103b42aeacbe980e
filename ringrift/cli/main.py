"""The `ringrift` entry point.

The top-level help is formatted without the argument parser, which takes 0.2 s to import.
"""

import codecs
import io
import os
import sys
from collections.abc import Generator
from contextlib import contextmanager, suppress
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ringrift.base.errors import UserError
from ringrift.base.privacy import make_private, private_by_default
from ringrift.base.processes import ENV_FILE_VARIABLE
from ringrift.cli.commands import COMMAND_GROUPS, COMMANDS

if TYPE_CHECKING:
    import cyclopts

DESCRIPTION: Final = (
    "AlphaZero-style training for the RingRift board game. Get started with `ringrift up`."
)
PYTORCH_COMMANDS: Final = ("experiment", "import", "learn", "match", "play", "selfplay", "serve")
"""Commands that may load PyTorch, whose MKL library aborts without a working directory."""
CONFIDENTIAL_COMMANDS: Final = ("games", "learn", "logs", "node", "selfplay", "token", "up")
"""Commands that print tokens, logs or games. A shell creates their output files for all to read."""


def format_help() -> str:
    """Return the output of `ringrift --help`, with the commands grouped by task."""
    width = max(len(command.name) for command in COMMANDS)
    lines = ["Usage: ringrift COMMAND [OPTIONS]", "", DESCRIPTION, ""]
    for title, commands in COMMAND_GROUPS.items():
        rows = (f"  {command.name:<{width}}  {command.summary}" for command in commands)
        lines += [f"{title}:", *rows, ""]
    lines.append("Run `ringrift COMMAND --help` for details, or `ringrift --version`.")
    return "\n".join(lines) + "\n"


def format_version() -> str:
    """Return the output of `ringrift --version`. Its first word is a PEP 440 version."""
    from ringrift.build import build_id
    from ringrift.cluster.state.formats import NEWEST

    return f"{build_id()} (state formats 1-{NEWEST})"


def build_parser() -> cyclopts.App:
    """Build the argument parser. A command's module is imported only when the command is used."""
    import cyclopts

    from ringrift.cli.shared.paths import expand_paths

    app = cyclopts.App(
        name="ringrift",
        help=DESCRIPTION,
        version=format_version,
        config=expand_paths,
        default_parameter=cyclopts.Parameter(negative_iterable=""),
        help_format="plaintext",  # Parsing Markdown would double the startup time.
    )
    for command in COMMANDS:
        app.command(f"ringrift.cli.{command.target}", name=command.name)
    return app


# ASCII fallbacks for seat markers, status symbols, bars and borders. Each is one character wide to
# keep columns aligned. Other letters lose their accents.
_ASCII_FALLBACKS: Final = {
    **dict(zip("●○▲△•◦▴▵▒·▶▸‹›", "*o!^,=:;#.>><>", strict=True)),
    **dict(zip("★✓✗☠◌◆◇■≡‖▼▽→", "*+x!~%&#=|vv>", strict=True)),
    **dict(zip("–—━╌█▌▏…±≤≥×◐", "--=-#||~~<>xo", strict=True)),
    **dict(zip("◉↺□←↑↓◂≈❯", "o@.<^v<~>", strict=True)),
    **dict(zip("─┊┆╎╱╲▎▊▔▀", "-:::/\\||--", strict=True)),
    **dict(zip("▁▂▃▄▅▆▇", "_..:-=+", strict=True)),
    **dict(zip("│┃╷╵╻╹╴╶╸╺┄┈╍┅", "||||||------==", strict=True)),
    **dict.fromkeys("╭╮╰╯┌┐└┘├┤┬┴┼┏┓┗┛┣┫┳┻╋", "+"),
    **{chr(0x2800 + dots): " .:#"[(dots.bit_count() + 2) // 3] for dots in range(256)},
}


def replace_with_ascii(error: UnicodeError) -> tuple[str, int]:
    """Replace unencodable characters with ASCII. This is a `codecs` error handler."""
    import unicodedata

    if not isinstance(error, UnicodeEncodeError):
        raise error
    letters = error.object[error.start : error.end]
    plain = (_ASCII_FALLBACKS.get(c) or unicodedata.normalize("NFKD", c)[0] for c in letters)
    return "".join(c if c.isascii() else "?" for c in plain), error.end


def configure_streams() -> None:
    """Prevent closed standard streams and non-UTF-8 terminals from crashing a command."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
    codecs.register_error("ringrift", replace_with_ascii)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # Tests may substitute other streams.
            stream.reconfigure(errors="ringrift")


def make_output_private() -> None:
    """Make the files private to which standard output and standard error are redirected."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(io.UnsupportedOperation):  # Tests may substitute other streams.
            make_private(stream.fileno())


def require_working_directory() -> None:
    """Raise `UserError` if the working directory was deleted."""
    try:
        Path.cwd()
    except FileNotFoundError:
        raise UserError(
            "The working directory was deleted. Change to an existing directory and retry."
        ) from None


@contextmanager
def exit_on_error() -> Generator[None]:
    """Print a `UserError` as a sentence, and exit with its code."""
    try:
        yield
    except UserError as error:
        from ringrift.cli.shared.output import print_note

        message = str(error)
        print_note(message if message.endswith((".", "`", "?")) else f"{message}.")
        raise SystemExit(error.exit_code) from None


def flush_output() -> None:
    """Flush standard output, because a closed pipe at interpreter shutdown causes exit code 120."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        from ringrift.cli.shared.streams import discard_output

        discard_output()
    except OSError:
        return  # The output remains in the buffer, and Python reports the error as it exits.


@private_by_default()
def main() -> None:
    """Run the command given in `sys.argv`."""
    configure_streams()
    try:
        if sys.argv[1:] in ([], ["--help"], ["-h"]):
            sys.stdout.write(format_help())
            sys.stdout.flush()
        elif "--version" in takewhile(lambda argument: argument != "--", sys.argv[1:]):
            # In a command group, the parser would print its own version instead.
            print(format_version(), flush=True)
        else:
            from ringrift.cli.shared.help_pages import prepare_help
            from ringrift.cli.shared.streams import filter_echoed_input
            from ringrift.cli.shared.unknown_commands import reject_unknown_command
            from ringrift.cli.shared.unknown_options import reject_unknown_options

            if sys.argv[1] in CONFIDENTIAL_COMMANDS:
                make_output_private()
            filter_echoed_input()
            with exit_on_error():
                if env_file := os.environ.pop(ENV_FILE_VARIABLE, None):
                    from ringrift.deploy.env_file import read_env_file

                    os.environ.update(read_env_file(Path(env_file)))
                if sys.argv[1] in PYTORCH_COMMANDS:
                    require_working_directory()
                parser = build_parser()
                reject_unknown_command(parser, sys.argv[1:])
                reject_unknown_options(parser, sys.argv[1:])
                prepare_help(parser, sys.argv[1:])
                parser(sys.argv[1:])
    except KeyboardInterrupt:
        raise SystemExit(130) from None
    except BrokenPipeError:
        from ringrift.cli.shared.streams import discard_output

        discard_output()
        raise SystemExit(0) from None
    finally:
        flush_output()
