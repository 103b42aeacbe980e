"""Watch the drill from a voter, with the commands that an operator would use."""

from collections import Counter
from typing import Any

from tests.support.soak.drill_cluster import FAULTS, DrillCluster

OBSERVED_VOTER = "third"
FAULTY_WORKER_PROBLEM = "jobs_failing"


def list_problem_titles(dashboard: str) -> list[str]:
    """Return the titles in the PROBLEMS panel of the dashboard's Health screen."""
    _, _, panel = dashboard.partition("PROBLEMS")
    lines = (line.strip() for line in panel.splitlines())
    return [line.split("  ")[0] for line in lines if line.startswith(("▲", "△"))]


class Observer:
    """Accumulates what a voter reports during the drill.

    Attributes:
        promotions: Whether each promotion was certified, by generation.
        named: The workers that health and the dashboard both named, for each poll.
        blamed: Healthy workers that health reported as failing.
    """

    def __init__(self, cluster: DrillCluster) -> None:
        self._cluster = cluster
        self.games = 0
        self.models = 0
        self.promotions: dict[int, bool] = {}
        self.named: list[set[str]] = []
        self.blamed: set[str] = set()
        self._problems: list[dict[str, Any]] = []

    @property
    def polls_naming_both(self) -> int:
        return self.named.count(set(FAULTS))

    def poll(self) -> None:
        """Read the status, models, health and dashboard. Raise `CommandError` if one fails."""
        (config,) = self._cluster.read_json(OBSERVED_VOTER, "status", exit_codes=(0, 1))["configs"]
        assert config["name"] == "hex8_2p"
        self.games = config["games"]
        self.models = config["generation"]
        for model in self._cluster.read_json(OBSERVED_VOTER, "models", "list"):
            if model["verdict"] and model["verdict"]["decision"] == "promoted":
                self.promotions[model["generation"]] = model["certified"]
        self._poll_problems()

    def format_promotions(self) -> str:
        certified = sum(self.promotions.values())
        return f"{len(self.promotions)} ({certified} certified)"

    def format_progress(self) -> str:
        names = {node_id: name for name, node_id in self._cluster.node_ids.items()}
        counts = Counter(
            f"{each['kind']} ({names[each['about']]})" if each["about"] in names else each["kind"]
            for each in self._problems
        )
        problems = [text if count == 1 else f"{count} × {text}" for text, count in counts.items()]
        return (
            f"games {self.games:,}, models {self.models}, promotions {self.format_promotions()}, "
            f"problems: {', '.join(problems) or 'none'}"
        )

    def _poll_problems(self) -> None:
        # Health exits 1 while there is a problem.
        health = self._cluster.read_json(OBSERVED_VOTER, "health", exit_codes=(0, 1))
        dashboard = self._cluster.run(OBSERVED_VOTER, "tui", "--once", "--screen", "health")
        self._problems = health["problems"]
        node_ids = {p["about"] for p in self._problems if p["kind"] == FAULTY_WORKER_PROBLEM}
        failing = {name for name, node_id in self._cluster.node_ids.items() if node_id in node_ids}
        titles = list_problem_titles(dashboard)
        named = {name for name in failing & FAULTS.keys() if any(name in t for t in titles)}
        self.named.append(named)
        self.blamed |= failing - FAULTS.keys()
        # Keep the latest frame that names both workers or, until there is one, the latest frame.
        if named == FAULTS.keys() or not self.polls_naming_both:
            (self._cluster.directory / "dashboard.txt").write_text(dashboard)
