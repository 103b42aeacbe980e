"""The RingRift rules engine, written in NumPy and numba, for all boards and 1 to 4 seats.

Start with `game.Game`, which takes and returns positions and moves in text notation.

- `config`: boards and game configurations.
- `state`, `moves`: the layout of a position (one int16 array, a *row*) and of a move (one int64).
- `kernels`: compiled move generation, move application, ranking and network encoding.
- `notation`: the canonical text format of positions and moves.
- `baselines`, `heuristic`: players that need no model.
- `verify`: conformance checks against recorded games.

A *choice* is a legal move or one part of a recovery move. A *decision* is a position with at least
two choices. The *mover* is the seat to act. In kernels, `t` is the `Tables` and `s` is the row.
"""
