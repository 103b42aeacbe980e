"""The entry point `ringrift`: the table of verbs, and the page that lists them.

The page is written without the argument parser, whose import alone takes 0.2 s of processor time:
it is the first thing that a stranger waits for.
"""

import codecs
import io
import os
import sys
from itertools import takewhile
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import cyclopts

DESCRIPTION: Final = (
    "AlphaZero-style training for the RingRift board game. Begin with `ringrift up`."
)

# Verb, where it is, and its help: one line for the table, more for its own page.
COMMANDS: Final = (
    (
        "up",
        "ringrift.cli.up:up",
        (
            "Start a node that plays and learns, and show its dashboard.\n\n"
            "The node is founded if need be. Without a terminal, plain lines are written "
            "instead. Ctrl-C ends both; the node's children hand in what they have, and the next "
            "`ringrift up` continues there. A node that already runs on the data directory is "
            "only attached to, and left running."
        ),
    ),
    (
        "node",
        "ringrift.cli.up:node",
        (
            "Run a node under its sentinel, in the foreground.\n\n"
            "It ends on Ctrl-C or SIGTERM, after its children have handed in what they have."
        ),
    ),
    (
        "init",
        "ringrift.cli.join:init",
        (
            "Found a cluster that other machines can join, with this one as voter.\n\n"
            "Prints what to do next. `ringrift up` needs none of this: it founds a cluster of one."
        ),
    ),
    ("token", "ringrift.cli.tokens:app", "Create, list and revoke join tokens."),
    ("join", "ringrift.cli.join:join", "Join a cluster by a token; then run `ringrift node`."),
    (
        "tui",
        "ringrift.cli.status:tui",
        "Attach the dashboard to a running node.\n\nLeaving it leaves the node alone.",
    ),
    ("status", "ringrift.cli.status:status", "Show what a node does, on one page."),
    ("health", "ringrift.cli.health:health", "Say how well the cluster is, and what is wrong."),
    (
        "circuits",
        "ringrift.cli.health:circuits",
        "What a node does not do now because it failed: show, reset.",
    ),
    ("feedback", "ringrift.cli.config:feedback", "What learning changes by itself: show, on, off."),
    ("events", "ringrift.cli.status:events", "Show what happened, or follow it."),
    ("audit", "ringrift.cli.status:audit", "Show what operators changed."),
    (
        "doctor",
        "ringrift.cli.status:doctor",
        (
            "Say what is wrong with this machine, and the fix.\n\n"
            "Exits 0 when nothing failed, 1 otherwise. The first run compiles the engine's "
            "kernels, which takes about two minutes."
        ),
    ),
    ("members", "ringrift.cli.status:members", "Show who belongs to the cluster."),
    ("work", "ringrift.cli.work:work", "The work queue: list, add, cancel, retry."),
    ("operator", "ringrift.cli.operator:operator", "Voters, roles, timing: what changes rarely."),
    ("drain", "ringrift.cli.nodes:drain", "Let a node hand in its work and claim no more."),
    ("undrain", "ringrift.cli.nodes:undrain", "Let a drained node claim work again."),
    ("restart", "ringrift.cli.nodes:restart", "End a node cleanly and have it started anew."),
    ("pause", "ringrift.cli.work:pause", "Make no new work for a configuration."),
    ("resume", "ringrift.cli.work:resume", "Make work for a paused configuration again."),
    (
        "config",
        "ringrift.cli.config:app",
        "Show and change cluster settings.",
    ),
    ("profile", "ringrift.cli.profile:app", "Profiles of machines: list, show, check, new."),
    (
        "import",
        "ringrift.cli.imports:import_files",
        (
            "Bring games and networks from files into the cluster.\n\n"
            "Run it on the machine of a node. Games count once, and fits read them; a network is "
            "measured as a candidate, and its optimiser comes with it if that is given. Of a file "
            "that cannot be used it says why, and imports the others. Exits 2 when a file is of no "
            "use here, 1 when trying again may help."
        ),
    ),
    ("games", "ringrift.cli.games:app", "Drop games from training, or undo a drop."),
    (
        "promote",
        "ringrift.cli.models:promote",
        (
            "Promote a model without evaluating it.\n\n"
            "Self-play and training continue from it. `ringrift rollback` undoes this."
        ),
    ),
    (
        "rollback",
        "ringrift.cli.models:rollback",
        (
            "Undo the latest promotion.\n\n"
            "Rejects the champion and its descendants, and cancels jobs that use them. Self-play "
            "and training continue from the previous champion. To undo a rollback, promote the "
            "model again."
        ),
    ),
    ("backup", "ringrift.cli.backup:app", "Manage backups: now, status, list, verify."),
    (
        "restore",
        "ringrift.cli.restore:restore_backup",
        (
            "Restore cluster state, games and models from a backup.\n\n"
            "Creates a new cluster with this node as its only voter. Requires --root, unless the "
            "backup is from a standalone node. If interrupted, run it again to resume."
        ),
    ),
    (
        "sim",
        "ringrift.cli.sim:sim",
        (
            "Simulate clusters with faults from a seed, and check every rule.\n\n"
            "Exits 0 when no rule was broken and enough happened, 1 otherwise. "
            "`ringrift sim --replay SEED --nodes 5` tells what happens in one seed."
        ),
    ),
    (
        "learn",
        "ringrift.cli.learn:learn",
        (
            "Learn a game on this machine alone, without a node.\n\n"
            "Begins from random weights, or goes on with what is in the directory. Ctrl-C ends it; "
            "unfinished games are kept and played on by the next call."
        ),
    ),
    (
        "selfplay",
        "ringrift.cli.selfplay:selfplay",
        (
            "Let a network play itself, and keep the games.\n\n"
            "Ctrl-C or SIGTERM write what has finished and keep what has not: the next call with "
            "the same --out goes on with it. Without --model an untrained network plays. The "
            "first run compiles the engine's kernels, which takes about two minutes."
        ),
    ),
    ("match", "ringrift.cli.match:match", "Measure a network by matches of fixed length."),
    ("results", "ringrift.cli.match:app", "Recompute stated figures from raw match results."),
    ("play", "ringrift.cli.engine:play", "Play or watch a game in the terminal."),
    (
        "engine",
        "ringrift.cli.engine:app",
        "The rules: verify recorded games, measure, show positions.",
    ),
)


def format_help() -> str:
    """What `ringrift --help` says: every verb with its one line."""
    width = max(len(verb) for verb, _, _ in COMMANDS)
    lines = [f"  {verb:<{width}}  {about.partition(chr(10))[0]}" for verb, _, about in COMMANDS]
    return "\n".join(
        [
            "Usage: ringrift COMMAND [OPTIONS]",
            "",
            DESCRIPTION,
            "",
            "Commands:",
            *lines,
            "",
            "`ringrift COMMAND --help` says more of one; `ringrift --version` which version it is.",
            "",
        ]
    )


def format_version() -> str:
    """Return the output of `ringrift --version`. Its first word is a PEP 440 version."""
    from ringrift.build import build_id
    from ringrift.node.state.formats import NEWEST

    return f"{build_id()} (state formats 1-{NEWEST})"


def build_parser() -> "cyclopts.App":
    """The parser of everything else; a verb's module is imported when the verb is used."""
    import cyclopts

    app = cyclopts.App(
        name="ringrift",
        help=DESCRIPTION,
        version=format_version,
        help_format="plaintext",  # parsing Markdown would double the time to the first word
    )
    for verb, where, about in COMMANDS:
        app.command(where, name=verb, help=about)
    return app


# What ringrift writes beyond ASCII, most of it as one sign that keeps columns straight: seats and
# their markers, states, bars. Other letters lose their accents.
_SIGNS: Final = {
    **dict(zip("●○▲△•◦▴▵▒·▶▸‹›", "*o!^,=:;#.>><>", strict=True)),
    **dict(zip("★✓✗☠◌◆◇■≡‖▼▽→", "*+x!~%&#=|vv>", strict=True)),
    **dict(zip("–—━╌█▌▏…±≤≥×◐", "--=-#||~~<>xo", strict=True)),
    **dict(zip("▁▂▃▄▅▆▇", "_..:-=+", strict=True)),
    **dict(zip("│┃╷╵╻╹╴╶╸╺┄┈╍┅", "||||||------==", strict=True)),
    **dict.fromkeys("╭╮╰╯┌┐└┘├┤┬┴┼┏┓┗┛┣┫┳┻╋", "+"),
    **{chr(0x2800 + dots): " .:#"[(dots.bit_count() + 2) // 3] for dots in range(256)},
}


def replace_with_ascii(error: UnicodeError) -> tuple[str, int]:
    """Write what an encoding lacks in signs that it has; an error handler of `codecs`."""
    import unicodedata

    if not isinstance(error, UnicodeEncodeError):
        raise error
    letters = error.object[error.start : error.end]
    plain = (_SIGNS.get(c) or unicodedata.normalize("NFKD", c)[0] for c in letters)
    return "".join(c if c.isascii() else "?" for c in plain), error.end


def configure_streams() -> None:
    """Let neither a shell that is not UTF-8 nor a closed stream end a verb in mid-sentence."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
    codecs.register_error("ringrift", replace_with_ascii)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # not what a test put there
            stream.reconfigure(errors="ringrift")


def main() -> None:
    """Run the verb that the command line names."""
    configure_streams()
    try:
        if sys.argv[1:] in ([], ["--help"], ["-h"]):
            sys.stdout.write(format_help())
            sys.stdout.flush()
        elif "--version" in takewhile(lambda argument: argument != "--", sys.argv[1:]):
            # In a command group, the parser would print its own version instead.
            print(format_version(), flush=True)
        else:
            from ringrift.cli.output import filter_echoed_input

            filter_echoed_input()
            build_parser()(sys.argv[1:])
    except KeyboardInterrupt:
        raise SystemExit(130) from None
    except BrokenPipeError:
        # The reader of a pipe left; without this Python complains once more when it flushes.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise SystemExit(0) from None
