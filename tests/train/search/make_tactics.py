"""Generate the tactical test positions in data/tactics.json.

    python -m tests.train.search.make_tactics

Positions come from seeded heuristic self-play, with at most one of each kind per game. Selection
depends only on the rules and the budget, never on how the search performs:

- "turn" (256 simulations, 8 to 64 choices): no choice wins immediately and at most a third win
  within the turn. Uniform exploration finds a win within the first round of sequential halving.
- "reply" (512 simulations, 3 to 16 choices per node): no choice wins within the turn and at most a
  third are correct. The turn and reply contain at most 128 positions, a quarter of the budget.
"""

from contextlib import suppress

import numpy as np

from ringrift.engine.config import Config
from ringrift.engine.heuristic import heuristic_choice
from ringrift.engine.kernels import new_scratch
from ringrift.engine.moves import SLIDE, move_kind
from ringrift.engine.notation import format_move, format_state
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import PART, SEAT, TURN, WINNER, Row, Tables, new_state, tables_for
from tests.support.train.tactics import Case, Solver, TooManyError, write_cases

CASE_COUNTS = (
    ("turn", "hex8_2p", 15),
    ("turn", "square8_2p", 10),
    ("reply", "hex8_2p", 15),
    ("reply", "square8_2p", 10),
)
GAMES = 3000
MAX_NODES = {"turn": 3_000, "reply": 20_000}
MAX_POSITIONS = 128


def play_heuristic_game(tables: Tables, seed: int) -> list[Row]:
    """Return the decisions of a game between two heuristic players, in reverse order."""
    solver, scratch, rng = Solver(tables), new_scratch(tables), seed_rng(seed)
    state, found = new_state(tables), list[Row]()
    while moves := solver.choices(state):
        found.append(state)
        listed = np.array(moves, dtype=np.int64)
        best = heuristic_choice(tables, state, listed, len(moves), scratch, rng)
        state = solver.after(state, moves[best])
    return found[::-1]


def simulations_to_find_win(
    solver: Solver, state: Row, seat: int, turn: int, budget: int
) -> int | None:
    """Return the most simulations that uniform exploration needs to find a win this turn.

    Return None if there is no win within `budget`. The first simulation evaluates the position
    itself, and later ones visit its choices round-robin.
    """
    if state[WINNER] >= 0:
        return 1 if state[WINNER] == seat else None
    if state[TURN] != turn or state[SEAT] != seat or budget < 3:
        return None
    after = solver.successors(state)
    wins = sum(a[WINNER] == seat for a in after)
    if wins:
        needed = len(after) - wins + 2
    else:
        deeper = [
            simulations_to_find_win(solver, a, seat, turn, budget // len(after)) for a in after
        ]
        fewest = min((n for n in deeper if n is not None), default=budget)
        needed = len(after) * (fewest - 1) + 2
    return needed if needed <= budget else None


def solve_turn_case(tables: Tables, state: Row) -> list[bool] | None:
    """Return which choices win, or None if the position is not a valid "turn" case."""
    solver = Solver(tables, MAX_NODES["turn"])
    after = solver.successors(state)
    if not 8 <= len(after) <= 64 or solver.wins_at_once(state):
        return None
    first_round = 256 // ((len(after) - 1).bit_length() * len(after))
    seat, turn = int(state[SEAT]), int(state[TURN])
    if all(simulations_to_find_win(solver, a, seat, turn, first_round) is None for a in after):
        return None
    right = [value == 1 for value in solver.values(state, 1)]
    if 3 * sum(right) > len(right):
        return None
    # A provable win on a later turn also counts as correct.
    with suppress(TooManyError):
        right = [value == 1 for value in solver.values(state, 3)]
    return right if 3 * sum(right) <= len(right) else None


def is_small(solver: Solver, state: Row) -> bool:
    """Return whether this turn and the reply are within the size and branching limits."""
    until, open_, seen = int(state[TURN]) + 2, [state], 0
    while open_:
        at = open_.pop()
        seen += 1
        if at[WINNER] >= 0 or at[TURN] >= until:
            continue
        after = solver.successors(at)
        if len(after) > 16 or seen + len(open_) + len(after) > MAX_POSITIONS:
            return False
        open_ += after
    return True


def solve_reply_case(tables: Tables, state: Row) -> list[bool] | None:
    """Return which choices are correct, or None if the position is not a valid "reply" case."""
    solver = Solver(tables, MAX_NODES["reply"])
    if len(solver.choices(state)) < 3 or not is_small(solver, state):
        return None
    values = solver.values(state, 2)
    best = max(values)
    right = [value == best for value in values]
    if max(solver.values(state, 1)) == 1 or best == -1 or 3 * sum(right) > len(right):
        return None
    lasting = best == 1 or [value >= 0 for value in solver.values(state, 4)] == right
    return right if lasting else None


SOLVERS = {"turn": solve_turn_case, "reply": solve_reply_case}


def find_cases(kind: str, config: str, wanted: int) -> list[Case]:
    """Return the first `wanted` cases in seed order, using the latest match in each game."""
    tables, cases = tables_for(Config.parse(config)), list[Case]()
    for game in range(GAMES):
        for state in play_heuristic_game(tables, game):
            choices = Solver(tables).choices(state)
            if state[PART] or any(move_kind(choice) >= SLIDE for choice in choices):
                continue  # partial recoveries have no notation
            try:
                right = SOLVERS[kind](tables, state)
            except TooManyError:
                continue
            if right is not None:
                pairs = zip(choices, right, strict=True)
                texts = tuple(format_move(tables, state, c) for c, good in pairs if good)
                text = format_state(tables, state)
                cases.append(Case(kind, config, game, len(choices), texts, text))
                break
        if len(cases) == wanted:
            return cases
    raise AssertionError(f"only {len(cases)} cases of kind {kind} in {GAMES} games of {config}")


if __name__ == "__main__":
    write_cases([case for wanted in CASE_COUNTS for case in find_cases(*wanted)])
