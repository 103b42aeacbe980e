"""An action that would lose the quorum prompts on a terminal and only warns in scripts."""

import io
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from ringrift.cli import nodes, operator
from ringrift.cli.main import exit_on_error
from ringrift.cli.shared import submit
from ringrift.wire.actions import ActionReply
from ringrift.wire.impact import ActionWarning
from tests.support import dashboard


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("command", "arguments"),
    [(nodes.restart, ()), (operator.remove_peer, ("b",)), (operator.timing, ("wan",))],
)
@pytest.mark.parametrize(
    ("stdin", "typed", "yes", "submitted"),
    [
        (Terminal, "y\n", False, True),
        (Terminal, "\n", False, False),
        (Terminal, "", False, False),
        (Terminal, "", True, True),
        (io.StringIO, "", False, True),
    ],
)
def test_quorum_loss_warns_and_requires_confirmation_on_a_terminal(
    monkeypatch, capsys, command, arguments, stdin, typed, yes, submitted
):
    client = Mock(act=Mock(return_value=ActionReply(1, "done")))
    client.status.return_value = dashboard.STATUS
    monkeypatch.setattr(f"{command.__module__}.open_client", lambda _: nullcontext(client))
    monkeypatch.setattr(submit, "action_warnings", lambda *_: (ActionWarning("quorum", "at risk"),))
    monkeypatch.setattr("sys.stdin", stdin(typed))
    with nullcontext() if submitted else pytest.raises(SystemExit, match="2"), exit_on_error():
        command(*arguments, yes=yes)
    assert client.act.called == submitted
    assert "at risk" in capsys.readouterr().err
