"""Restart the node with a change, then confirm or undo the change.

The trial file is written before anything changes and deleted last, so a switch can be undone after
an interruption at any point.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from ringrift.deploy.agent import manual, processes, releases
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError, read_json, read_text, write_file, write_link


def hold_format(layout: Layout, build: str) -> None:
    """Keep the cluster on its state format during the upgrade to `build`."""
    write_file(layout.format_hold, f"{build}\n")


def begin(layout: Layout, change: str, release: str, build: str | None, configure: bool) -> None:
    """Apply a change and restart the node.

    Args:
        layout: The host.
        change: The change's ID.
        release: The installed release to run, which may be the current release.
        build: The build to hold the state format for, if this is an upgrade.
        configure: Whether to apply the inventory's settings.
    """
    if layout.trial.exists():
        raise AgentError("an earlier switch is neither confirmed nor undone")
    service = Service(layout)
    sentinel = manual.find_sentinel(layout, service.pid)
    trial = {
        "change": change,
        "release": release,
        "previous": layout.linked_release(layout.current),
        "earlier": _describe_link(layout.previous),
        "hold": read_text(layout.format_hold),
        "process": None if sentinel is None else manual.describe(sentinel),
        "configure": configure,
        "configuration": service.save(),
        "invocation": service.supervisor.invocation,
    }
    write_file(layout.trial, json.dumps(trial))
    service.mark_stale()  # If this is interrupted, the old process must not pass for the new one.
    if build is not None:
        hold_format(layout, build)
    releases.select(layout, release)
    if configure or sentinel is not None:
        service.configure()
    elif release != trial["previous"]:
        service.restore(service.save())
    if sentinel is not None:
        processes.stop([sentinel])
    service.restart()


def confirm(layout: Layout) -> None:
    """Keep the change. The previous release stays installed for a downgrade."""
    trial = read_json(layout.trial)
    if trial.get("previous") not in (None, trial.get("release")):
        write_link(layout.previous, layout.releases / trial["previous"])
        if not layout.finalized.is_symlink():
            write_link(layout.finalized, layout.releases / trial["previous"])
    releases.discard_replaced(layout)
    layout.rejected.unlink(missing_ok=True)
    if trial:
        layout.trial.replace(layout.last_switch)


def reopen(layout: Layout) -> None:
    """Make the last confirmed switch unconfirmed again, so that `undo` reverts it."""
    trial = read_json(layout.last_switch)
    if layout.trial.exists() or trial.get("release") != layout.linked_release(layout.current):
        raise AgentError("the host has changed since its last confirmed switch")
    layout.last_switch.replace(layout.trial)
    if trial.get("earlier") is None or not Path(trial["earlier"]["target"]).exists():
        layout.previous.unlink(missing_ok=True)
        return
    write_link(layout.previous, Path(trial["earlier"]["target"]))
    # The link's age is that of the release, by which a host that missed a rollout is recognized.
    os.utime(layout.previous, (trial["earlier"]["time"],) * 2, follow_symlinks=False)


def _describe_link(link: Path) -> dict[str, Any] | None:
    if not link.is_symlink():
        return None
    return {"target": str(link.readlink()), "time": link.lstat().st_mtime}


def undo(layout: Layout, reject: bool) -> None:
    """Return to the previous release and settings. A node that never left them keeps running.

    With `reject`, the host remembers the change, so that it is the canary of the next attempt.
    """
    trial = read_json(layout.trial)
    if not trial:
        return
    if reject:
        write_file(layout.rejected, trial.get("change", ""))
    service = Service(layout)
    if trial["process"] is None:
        _restore_service(layout, service, trial)
        return
    service.uninstall()
    layout.applied.unlink(missing_ok=True)
    layout.current.unlink(missing_ok=True)
    if manual.find_sentinel(layout, service_pid=0) is None:
        manual.restore(trial["process"])
    _finish_undo(layout, trial["hold"])


def finalize(layout: Layout) -> None:
    """Keep the current release installed until another release is finalized."""
    if release := layout.linked_release(layout.current):
        write_link(layout.finalized, layout.releases / release)


def _restore_service(layout: Layout, service: Service, trial: dict[str, Any]) -> None:
    is_same_process = service.supervisor.invocation == trial.get("invocation")
    was_plain_restart = trial["release"] == trial["previous"] and not trial.get("configure")
    is_untouched = service.pid != 0 and (is_same_process or was_plain_restart)
    if (layout.replaced / trial["previous"]).exists():
        service.stop()
        releases.restore_replaced(layout, trial["previous"])
        is_untouched = False
    releases.select(layout, trial["previous"])
    # The trial files of version 0.2.0 hold no configuration, because they never changed it.
    service.restore(trial.get("configuration") or service.save())
    try:
        if not is_untouched:
            service.restart()
    finally:  # The previous state is selected even if it cannot start either.
        _finish_undo(layout, trial["hold"])


def _finish_undo(layout: Layout, hold: str | None) -> None:
    if hold is None:
        layout.format_hold.unlink(missing_ok=True)
    else:
        write_file(layout.format_hold, hold)
    layout.trial.unlink()
