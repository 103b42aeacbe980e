"""The drill's options, and its response to signals."""

import os
import signal
from collections.abc import Iterator

import pytest

from ringrift.settings.variables import PUBLIC
from tests.support.integration.fixtures import network as network


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("soak")
    for name, default, description in (
        ("--min-minutes", 20, "keep running for this long, even if the drill has already passed"),
        ("--max-minutes", 60, "fail if the drill has not passed after this long"),
        ("--replace-minutes", 5, "time between worker replacements"),
    ):
        group.addoption(name, type=float, default=default, help=f"{description} ({default})")


def pytest_configure(config: pytest.Config) -> None:
    # The options do not exist if pytest finds this directory only while collecting.
    minimum = config.getoption("--min-minutes", None)
    if minimum is None:
        return
    if not 0 < config.getoption("--replace-minutes") < minimum <= config.getoption("--max-minutes"):
        raise pytest.UsageError("Expected 0 < --replace-minutes < --min-minutes <= --max-minutes.")


@pytest.fixture(autouse=True)
def default_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the caller's variables from overriding the settings of the nodes."""
    for name in os.environ.keys() & PUBLIC:
        monkeypatch.delenv(name)


@pytest.fixture(autouse=True)
def unwind_on_signals() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP as Ctrl-C, so that the nodes never outlive the test."""
    previous = {
        number: signal.signal(number, signal.default_int_handler)
        for number in (signal.SIGTERM, signal.SIGHUP)
    }
    yield
    for number, handler in previous.items():
        signal.signal(number, handler)
