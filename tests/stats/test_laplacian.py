"""The sparse solver agrees with a dense inverse, and leaves little of a chain to it."""

import random

import numpy as np
import pytest

from ringrift.stats.laplacian import Laplacian


def build_edges(nodes: int, extra: int) -> list[tuple[int, int, float]]:
    rng = random.Random(0)
    pairs = [(node, other) for node in range(1, nodes) for other in (node - 1, max(0, node - 5))]
    pairs += [tuple(rng.sample(range(nodes), 2)) for _ in range(extra)]
    return [(a, b, rng.uniform(0.1, 10)) for a, b in pairs]


@pytest.mark.parametrize(("nodes", "extra"), [(1, 0), (5, 0), (90, 0), (90, 900)])
def test_results_equal_those_of_the_dense_inverse(nodes: int, extra: int):
    edges = build_edges(nodes, extra)
    matrix = np.zeros((nodes, nodes))
    for a, b, weight in edges:
        matrix[np.ix_([a, b], [a, b])] += [[weight, -weight], [-weight, weight]]
    inverse = np.zeros((nodes, nodes))
    inverse[1:, 1:] = np.linalg.inv(matrix[1:, 1:])
    laplacian = Laplacian(nodes, edges)
    right = np.arange(1.0, nodes + 1)
    assert laplacian.solve(right) == pytest.approx(inverse @ right)
    chosen = np.arange(0, nodes, 4)
    assert laplacian.select_inverse(chosen) == pytest.approx(inverse[np.ix_(chosen, chosen)])
    pairs = [*((a, b) for a, b, _ in edges), *((node, node) for node in range(nodes))]
    assert laplacian.find_inverse_entries(pairs) == pytest.approx([inverse[it] for it in pairs])


def test_dense_part_does_not_grow_with_a_chain(monkeypatch):
    sizes = []
    monkeypatch.setattr(
        np.linalg, "solve", lambda matrix, right: sizes.append(len(matrix)) or right
    )
    for nodes in (100, 1_000):
        Laplacian(nodes, build_edges(nodes, 0)).solve(np.ones(nodes))
    assert sizes[0] == sizes[1]
