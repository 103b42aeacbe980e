"""The data that the dashboard has received from the cluster."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from ringrift.present.model_index import NO_MODELS, ModelIndex
from ringrift.present.nodes import build_display_names
from ringrift.present.text import UNKNOWN
from ringrift.tui.dashboard.queries import MODELS, WORK, Query
from ringrift.wire.details import AccessView
from ringrift.wire.views import (
    ConfigView,
    JoinRequestView,
    NodeView,
    ProblemView,
    StatusView,
    WorkView,
)


def get_problem_key(problem: ProblemView) -> str:
    """Return a key that identifies a problem while it lasts."""
    return f"{problem.kind}: {problem.what}"


@dataclass(frozen=True)
class ClusterData:
    """An immutable snapshot of the latest responses.

    Attributes:
        status: The latest status, which is stale while `disconnected` is set.
        access: What the dashboard may do on the current connection.
        results: The latest response to each query.
        errors: Why a query's latest request failed.
        disconnected: Why no node can be reached, or an empty string.
        stale_s: Seconds since the last status, while disconnected.
        failed_over: Whether the dashboard is attached to a node other than the requested one.
    """

    status: StatusView
    access: AccessView
    results: Mapping[Query[Any], Any] = field(default_factory=dict[Query[Any], Any])
    errors: Mapping[Query[Any], str] = field(default_factory=dict[Query[Any], str])
    disconnected: str = ""
    stale_s: float = 0.0
    failed_over: bool = False

    def get[T](self, query: Query[T]) -> T | None:
        """Return the latest response to a query, if any."""
        return self.results.get(query)

    @cached_property
    def _derived(self) -> dict[str, Any]:
        return {}

    def memoize[T](self, name: str, compute: Callable[[], T]) -> T:
        """Compute a value once per snapshot, so that key presses do not repeat the work."""
        if name not in self._derived:
            self._derived[name] = compute()
        return self._derived[name]

    def find_stale_error(self, queries: Iterable[Query[Any]]) -> str:
        """Return the error of a query whose displayed result could not be updated, if any."""
        stale = (query for query in queries if query in self.errors and query in self.results)
        return "" if self.disconnected else next((self.errors[query] for query in stale), "")

    def explain_missing(self, query: Query[Any]) -> str:
        """Describe why a query has no response."""
        return self.errors.get(query, "Loading…")

    @property
    def models(self) -> ModelIndex:
        """The models, or an empty index until they have been received."""
        return self.get(MODELS) or NO_MODELS

    @cached_property
    def names(self) -> dict[str, str]:
        """The display name of each member, by ID."""
        return build_display_names(self.status)

    def get_name(self, member: str | None) -> str:
        """Return a member's display name."""
        return UNKNOWN if member is None else self.names.get(member, member)

    @cached_property
    def nodes(self) -> dict[str, NodeView]:
        """The nodes, by ID."""
        return {node.id: node for node in self.status.nodes}

    @cached_property
    def join_requests(self) -> dict[str, JoinRequestView]:
        """The join requests by code, oldest first."""
        return {request.code: request for request in self.status.join_requests or ()}

    @property
    def next_join_request(self) -> str | None:
        """The code of the oldest request that is not approved yet."""
        return next((code for code, it in self.join_requests.items() if it.role is None), None)

    @cached_property
    def configs(self) -> dict[str, ConfigView]:
        """The game configurations, by name."""
        return {config.name: config for config in self.status.configs}

    @cached_property
    def work(self) -> dict[str, WorkView]:
        """All known work items by ID. The status is newer than the full list, but incomplete."""
        items = {str(item.id): item for item in self.get(WORK) or ()}
        return items | {str(item.id): item for item in self.status.work}

    @cached_property
    def problems(self) -> dict[str, ProblemView]:
        """The current problems by key, most severe first."""
        return {get_problem_key(problem): problem for problem in self.status.problems or ()}

    @cached_property
    def worst_problems(self) -> dict[str, ProblemView]:
        """The most severe problem about each node, configuration or work item."""
        return {problem.about: problem for problem in reversed(self.status.problems or ())}
