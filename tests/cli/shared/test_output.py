"""Progress on a terminal and in redirected output."""

import os
import stat
import sys
from types import SimpleNamespace

from ringrift.cli.shared import output


def show_progress(monkeypatch, *, is_terminal: bool) -> None:
    """Report five steps that take five seconds each, with a note before the last one."""
    seconds = iter(range(0, 100, 5))
    monkeypatch.setattr(output, "time", SimpleNamespace(monotonic=lambda: next(seconds)))
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    with output.Console() as console:
        for step in "abcd":
            console.progress(step)
        console.note("note")
        console.progress("e")


def test_progress_is_printed_every_ten_seconds_without_a_terminal(monkeypatch, capsys):
    show_progress(monkeypatch, is_terminal=False)
    assert capsys.readouterr() == ("", "b\nd\nnote\n")


def test_progress_line_is_redrawn_and_erased_on_a_terminal(monkeypatch, capsys):
    show_progress(monkeypatch, is_terminal=True)
    shown = capsys.readouterr().err.replace("\x1b[K", "").split("\r")
    assert shown == ["", "a", "b", "c", "d", "note\n", "e", ""]


def test_closed_output_does_not_abort_an_operation(monkeypatch):
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as pipe, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", pipe)
        output.Console().info("first file")
        output.Console().info("second file")
        assert not stat.S_ISFIFO(os.fstat(writer).st_mode)
