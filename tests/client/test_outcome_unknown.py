"""An action has an unknown outcome only if it may have reached the node."""

from pathlib import Path

import httpx
import pytest

from ringrift.client import Client, NotRunningError, OutcomeUnknownError
from ringrift.wire.actions import RestartNode


@pytest.mark.parametrize(
    ("failure", "expected"),
    [
        (httpx.ReadTimeout, OutcomeUnknownError),
        (httpx.RemoteProtocolError, OutcomeUnknownError),
        (httpx.ConnectError, NotRunningError),
        (httpx.ProxyError, NotRunningError),
    ],
)
def test_outcome_is_unknown_only_if_action_was_sent(
    monkeypatch: pytest.MonkeyPatch, failure: type, expected: type
) -> None:
    def fail(*_: object) -> None:
        raise failure("injected")

    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", fail)
    with Client(Path("unused.sock")) as client, pytest.raises(NotRunningError) as error:
        client.act(RestartNode(node="a"))
    assert error.type is expected
