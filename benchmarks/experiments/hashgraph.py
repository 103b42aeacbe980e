"""Simulate hashgraph panels with faulty members, and check their safety and liveness.

Usage: python -m benchmarks.experiments.hashgraph [--panels 5000] [--first-seed 0]

Panels have 3 to 13 members. Signatures are replaced by keyed hashes.
"""

import argparse
import sys
import time
from collections import Counter

from tests.support.node.hashgraph.gossip_simulation import Simulation


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--panels", type=int, default=5000)
    parser.add_argument("--first-seed", type=int, default=0)
    arguments = parser.parse_args()
    counts, failures, longest_chain, largest_graph = Counter[str](), 0, 0, 0
    for seed in range(arguments.first_seed, arguments.first_seed + arguments.panels):
        simulation = Simulation(seed, 3 + seed % 11)
        finished = simulation.run()
        if failure := simulation.find_violation() or (None if finished else "did not finish"):
            failures += 1
            print(f"seed {seed}: {failure}", flush=True)
        counts.update(f"{member.fault}s" for member in simulation.members if member.fault)
        counts["panels with a detected fork"] += any(it.graph.forks for it in simulation.honest)
        counts["panels with a coin flip"] += any(
            it.consensus.coin_flips for it in simulation.honest
        )
        for participant in simulation.honest:
            vertices = participant.graph.vertices
            largest_graph = max(largest_graph, len(vertices))
            longest_chain = max([longest_chain, *(vertex.event.sequence for vertex in vertices)])
    print(f"{arguments.panels} panels, {failures} failures, {time.process_time():.0f} CPU s")
    print(f"largest graph {largest_graph} events, longest chain {longest_chain}; {dict(counts)}")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
