"""Find the first seed that catches each mutant and record it in tests/node/sim/README.md.

    python -m tests.support.node.sim.find_seeds [NAME…]

This takes minutes. If names are given, the other rows are kept. Run it for all mutants after any
change to the simulator's faults, requests or delays.
"""

import sys
from contextlib import nullcontext
from typing import NamedTuple

from ringrift.node.sim.checkers.history import Violation
from ringrift.node.sim.runner import run_seed
from tests.support.node.sim.mutants import MUTANTS
from tests.support.node.sim.mutation import Mutant
from tests.support.paths import ROOT

PAGE = ROOT / "tests/node/sim/README.md"
SEEDS = 1000
SIZE = 5
TABLE_HEADER = "| area | planted bug | seed | rule |"


class Catch(NamedTuple):
    """The first seed in which a mutant violates a rule."""

    seed: int
    rule: str


def find_violation(seed: int, mutant: Mutant | None = None) -> Violation | None:
    """Run a seed, optionally with a mutant, and return its violation."""
    with nullcontext() if mutant is None else mutant.active():
        return run_seed("core", seed, SIZE).violation


def find_first_catch(mutant: Mutant) -> Catch | None:
    for seed in range(SEEDS):
        violation = find_violation(seed, mutant)
        if violation is not None:
            return Catch(seed, violation.rule)
    return None


def format_row(mutant: Mutant, catch: Catch | None) -> str:
    """Format the table row for one mutant."""
    name = f"`{mutant.name}`: {mutant.bug[0].lower()}{mutant.bug[1:]}"
    seed, rule = catch or ("none", "")
    return f"| {mutant.area} | {name} | {seed} | {rule} |"


def parse_table(page: str) -> dict[str, Catch]:
    """Parse the table in the catalog, keyed by mutant name."""
    catches: dict[str, Catch] = {}
    for line in page.splitlines():
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        if len(cells) == 4 and cells[2].isdecimal():
            catches[cells[1].split("`")[1]] = Catch(int(cells[2]), cells[3])
    return catches


def format_table(catches: dict[str, Catch]) -> str:
    lines = [format_row(mutant, catches.get(mutant.name)) for mutant in MUTANTS.values()]
    return "\n".join([TABLE_HEADER, "| --- | --- | ---: | --- |", *lines])


def replace_table(page: str, catches: dict[str, Catch]) -> str:
    """Return the page with the table at its end regenerated."""
    return page[: page.index(TABLE_HEADER)] + format_table(catches) + "\n"


def main(names: list[str]) -> None:
    escaped = False
    for name in names or list(MUTANTS):
        catch = find_first_catch(MUTANTS[name])
        escaped |= catch is None
        print(format_row(MUTANTS[name], catch), flush=True)
        page = PAGE.read_text()
        catches = {n: c for n, c in parse_table(page).items() if n != name}
        PAGE.write_text(replace_table(page, catches | ({name: catch} if catch else {})))
    raise SystemExit(1 if escaped else 0)


if __name__ == "__main__":
    main(sys.argv[1:])
