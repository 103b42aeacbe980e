"""Switch the node to another release, then confirm or undo the switch.

The trial file is written before anything changes and deleted last, so a switch can be undone after
an interruption at any point.
"""

from __future__ import annotations

import json

from ringrift.deploy.agent import manual, releases
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError, read_json, read_text, write_file, write_link


def hold_format(layout: Layout, build: str) -> None:
    """Keep the cluster on its state format during the upgrade to `build`."""
    write_file(layout.format_hold, f"{build}\n")


def begin(layout: Layout, release: str, build: str) -> None:
    """Hold the state format and restart the node on an installed release."""
    if layout.trial.exists():
        raise AgentError("an earlier switch is neither confirmed nor undone")
    service = Service(layout)
    sentinel = manual.find_sentinel(layout, service.pid)
    trial = {
        "release": release,
        "previous": layout.linked_release(layout.current),
        "hold": read_text(layout.format_hold),
        "process": None if sentinel is None else manual.describe(sentinel),
    }
    write_file(layout.trial, json.dumps(trial))
    hold_format(layout, build)
    releases.select(layout, release)
    if sentinel is None:
        service.reinstall()
    else:
        service.configure()
        manual.stop(sentinel)
    service.restart()


def confirm(layout: Layout) -> None:
    """Keep the new release. The previous release stays installed for a downgrade."""
    trial = read_json(layout.trial)
    if trial.get("previous") not in (None, trial.get("release")):
        write_link(layout.previous, layout.releases / trial["previous"])
    layout.trial.unlink(missing_ok=True)


def undo(layout: Layout) -> None:
    """Return to the previous release or process. A node that still runs it is not restarted."""
    trial = read_json(layout.trial)
    if not trial:
        return
    service = Service(layout)
    if trial["process"] is None:
        releases.select(layout, trial["previous"])
        service.reinstall()
        try:
            if service.running_release != trial["previous"]:
                service.restart()
        finally:  # The previous release is selected even if it cannot start either.
            _finish_undo(layout, trial["hold"])
        return
    service.uninstall()
    layout.current.unlink(missing_ok=True)
    if manual.find_sentinel(layout, service_pid=0) is None:
        manual.restore(trial["process"])
    _finish_undo(layout, trial["hold"])


def _finish_undo(layout: Layout, hold: str | None) -> None:
    if hold is None:
        layout.format_hold.unlink(missing_ok=True)
    else:
        write_file(layout.format_hold, hold)
    layout.trial.unlink()
