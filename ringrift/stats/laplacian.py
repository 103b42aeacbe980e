"""Solve the linear systems of a weighted graph's Laplacian, in which node 0 is fixed at zero.

The information matrix of a rating fit has this form. Each model meets only a few others, so most
nodes can be eliminated one at a time, in time linear in their number. Only the rest form a dense
matrix. Eliminating a node connects its neighbors, so the work needs no subtraction, which would
lose a weak link beside a strong one.
"""

import heapq
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

MAX_DEGREE: Final = 24
"""Eliminating a node costs the square of its degree, so beyond this a dense matrix is faster."""
MIN_DENSE_NODES: Final = 32

Vector = NDArray[np.float64]


class _Elimination(NamedTuple):
    """A node, its total weight, and each remaining neighbor's share of that weight."""

    node: int
    pivot: float
    shares: dict[int, float]


class Laplacian:
    """The factored Laplacian of a connected graph, given its edges as (node, node, weight)."""

    def __init__(self, nodes: int, edges: Iterable[tuple[int, int, float]]) -> None:
        self._nodes = nodes
        graph: dict[int, dict[int, float]] = {node: {} for node in range(nodes)}
        for a, b, weight in edges:
            graph[a][b] = graph[b][a] = graph[a].get(b, 0.0) + weight
        del graph[0]
        self._steps = _eliminate_sparse_nodes(graph)
        self._core = {node: place for place, node in enumerate(graph)}
        self._dense = np.zeros((len(graph), len(graph)))
        for node, place in self._core.items():
            self._dense[place, place] = sum(graph[node].values())
            for other, weight in graph[node].items():
                if other:
                    self._dense[place, self._core[other]] = -weight

    def solve(self, right: Vector) -> Vector:
        """Solve for a vector, or for each column of a matrix. The row of node 0 is zero."""
        rows: list[Any] = right.tolist() if right.ndim == 1 else list(right)
        for node, _, shares in self._steps:
            for other, share in shares.items():
                rows[other] = rows[other] + share * rows[node]
        rows[0] = 0.0 * rows[0]
        if self._core:
            solved = np.linalg.solve(self._dense, np.array([rows[node] for node in self._core]))
            for node, row in zip(self._core, solved, strict=True):
                rows[node] = row
        for node, pivot, shares in reversed(self._steps):
            rows[node] = rows[node] / pivot + sum(s * rows[other] for other, s in shares.items())
        return np.array(rows)

    def select_inverse(self, nodes: NDArray[np.intp]) -> Vector:
        """Return the inverse's rows and columns for a few nodes."""
        units = np.zeros((self._nodes, len(nodes)))
        units[nodes, np.arange(len(nodes))] = 1.0
        return self.solve(units)[nodes]

    def find_inverse_entries(self, pairs: Sequence[tuple[int, int]]) -> Vector:
        """Return the inverse's entries for pairs of equal or adjacent nodes (Takahashi, 1973)."""
        core = self._core
        inverse: list[list[float]] = np.linalg.inv(self._dense).tolist()
        known: dict[tuple[int, int], float] = {}

        def find(a: int, b: int) -> float:
            if not (a and b):
                return 0.0
            return inverse[core[a]][core[b]] if a in core and b in core else known[a, b]

        for node, pivot, shares in reversed(self._steps):
            for other in shares:
                entry = sum(share * find(third, other) for third, share in shares.items())
                known[node, other] = known[other, node] = entry
            known[node, node] = 1 / pivot + sum(s * known[node, it] for it, s in shares.items())
        return np.array([find(a, b) for a, b in pairs])


def _eliminate_sparse_nodes(graph: dict[int, dict[int, float]]) -> list[_Elimination]:
    """Remove nodes from `graph`, those with the fewest neighbors first. Node 0 has no entry."""
    steps: list[_Elimination] = []
    queue = sorted((len(neighbors), node) for node, neighbors in graph.items())
    while len(graph) > MIN_DENSE_NODES and queue[0][0] <= MAX_DEGREE:
        degree, node = heapq.heappop(queue)
        if node not in graph or len(graph[node]) != degree:
            continue  # The node was queued again when its degree changed.
        weights = graph.pop(node)
        pivot = sum(weights.values())
        shares = {other: weight / pivot for other, weight in weights.items()}
        for other in weights.keys() - {0}:
            neighbors = graph[other]
            del neighbors[node]
            for third, share in shares.items():
                if third != other:
                    neighbors[third] = neighbors.get(third, 0.0) + weights[other] * share
            heapq.heappush(queue, (len(neighbors), other))
        shares.pop(0, None)
        steps.append(_Elimination(node, pivot, shares))
    return steps
