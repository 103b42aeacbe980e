"""Read the Prometheus rules and the Grafana dashboard in deploy/."""

import json

from tests.support.paths import ROOT

DEPLOY = ROOT / "deploy"
PROMETHEUS = DEPLOY / "prometheus"
DASHBOARD = json.loads((DEPLOY / "grafana" / "ringrift.json").read_text())


def list_panel_queries() -> list[tuple[str, str]]:
    """Return the panel title and PromQL expression of every dashboard query."""
    return [
        (panel["title"], target["expr"])
        for panel in DASHBOARD["panels"]
        for target in panel.get("targets", ())
    ]
