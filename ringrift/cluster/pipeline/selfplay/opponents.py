"""Draw the former champion that plays one seat in some games of a self-play item.

With three or four players, a model that meets only its own copies can win by a style that they all
share. Earlier models show it other styles.
"""

import random
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION, get_title
from ringrift.cluster.state.work import SelfplayOptions, SelfplayWork

FORMER_CHAMPIONS: Final = "champions"
"""The value of `pipeline.opponent` that selects this mix."""
MAX_OPPONENTS: Final = 8


def add_former_champion(
    state: ClusterState, config: str, work: SelfplayWork, share: float, seed: int
) -> SelfplayWork:
    """Return `work` with a recent former CPU champion as its opponent, if there is one."""
    if not state.features.model_opponents or not share or config not in state.configs.rows:
        return work
    former = map(state.models.rows.get, get_title(state.configs, config, CPU_CHAMPION).former)
    stored = [it.sha256 for it in former if it and state.has_reachable_holder(it.holders, set())]
    if not stored:
        return work
    opponent = random.Random(seed).choice(stored[-MAX_OPPONENTS:])
    options = replace(work.options or SelfplayOptions(), opponent=opponent, opponent_share=share)
    return work.with_options(options)
