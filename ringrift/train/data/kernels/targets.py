"""Write a batch's policy and outcome targets."""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import int64, kernel

Indices = NDArray[np.int64]


class PaddedPolicies(NamedTuple):
    """Zero-initialized outputs of shape [R, K], as described in `batches.PolicyTargets`."""

    actions: Indices
    legal: NDArray[np.bool_]
    policy: NDArray[np.float32]


@kernel
def write_policies(
    starts: Indices,
    sizes: Indices,
    policy_bits: NDArray[np.uint16],
    half_floats: NDArray[np.float32],
    out: PaddedPolicies,
) -> None:
    """Write normalized policies and their masks. `half_floats` maps float16 bits to values."""
    for row in range(len(starts)):
        stored, policy, legal = policy_bits[starts[row] :], out.policy[row], out.legal[row]
        total = np.float32(0)
        for i in range(sizes[row]):
            policy[i] = half_floats[stored[i]]
            total += policy[i]
        for i in range(sizes[row]):
            policy[i] /= total
            legal[i] = True


@kernel
def permute_actions(
    starts: Indices,
    sizes: Indices,
    actions: NDArray[np.int32],
    permutations: NDArray[np.int32],
    symmetry: Indices,
    out: Indices,
) -> None:
    """Write the policy indices of each sample's choices after applying its symmetry."""
    for row in range(len(starts)):
        stored, permutation, target = actions[starts[row] :], permutations[symmetry[row]], out[row]
        for i in range(sizes[row]):
            target[i] = permutation[stored[i]]


class Outcomes(NamedTuple):
    """Fields of a `dataset.Dataset`, by absolute seat, and each sample's `game`."""

    game: Indices
    later: NDArray[np.float32]
    ranking: NDArray[np.int8]
    owner: NDArray[np.int8]
    eliminations: NDArray[np.float32]


class OutcomeTargets(NamedTuple):
    """Outputs for B samples, relative to the mover, as described in `batches.Batch`."""

    wins: NDArray[np.float32]
    ranks: NDArray[np.float32]
    owner: Indices
    eliminations: NDArray[np.float32]


@kernel
def write_outcomes(
    data: Outcomes,
    rows: Indices,
    movers: Indices,
    root_share: float,
    cells: NDArray[np.int16],
    symmetry: Indices,
    out: OutcomeTargets,
) -> None:
    """Write the targets of `rows`. `cells` maps each cell to its image under each symmetry."""
    players = data.ranking.shape[1]
    relative = np.zeros(players + 1, np.int64)
    for i in range(len(rows)):
        row, game = rows[i], data.game[rows[i]]
        ranking = data.ranking[game]
        for turn in range(players):
            seat = (movers[i] + turn) % players
            relative[1 + seat] = 1 + turn
            rank, tied = int64(ranking[seat]), 0
            for other in range(players):
                tied += ranking[other] == rank
            for place in range(players):  # Tied seats share their places equally.
                out.ranks[i, turn, place] = (rank <= place + 1 < rank + tied) / tied
            out.wins[i, turn] = (1 - root_share) * (rank == 1) + root_share * data.later[row, seat]
            out.eliminations[i, turn] = data.eliminations[game, seat]
        owners, image, target = data.owner[game], cells[symmetry[i]], out.owner[i]
        for cell in range(len(owners)):
            target[int64(image[cell])] = relative[owners[cell]]
