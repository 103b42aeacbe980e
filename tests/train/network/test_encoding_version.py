"""Guard against encoding changes that would silently invalidate existing models."""

import hashlib

import numpy as np

from ringrift.engine.baselines import random_choice
from ringrift.engine.config import Config
from ringrift.engine.kernels import choose, new_scratch, settle
from ringrift.engine.kernels.encoding import write_actions, write_batch
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import new_state, tables_for
from ringrift.train.network.weights import ENCODING_VERSION

PINNED = {2: "7688f7717a899ce898c0393bd23b58ad10ec1c136f0ab6b32cac0331ad6de815"}


def hash_random_game(config: str) -> bytes:
    t = tables_for(Config.parse(config))
    scratch, rng, state = new_scratch(t), seed_rng(1), new_state(t)
    legal, log = np.zeros(t.max_moves, np.int64), np.zeros(256, np.int64)
    actions = np.zeros(t.max_moves, np.int32)
    planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
    digest = hashlib.sha256()
    n, _ = settle(t, state, legal, log, scratch)
    while n:
        write_batch(t, state[None], planes, scratch)
        write_actions(t, state, legal, n, actions)
        digest.update(planes.tobytes() + np.sort(actions[:n]).tobytes())
        choose(t, state, int(legal[random_choice(t, state, legal, n, rng)]), scratch)
        n, _ = settle(t, state, legal, log, scratch)
    return digest.digest()


def test_encoding_matches_the_digest_pinned_for_its_version():
    """If this fails, increment ENCODING_VERSION in network/weights.py and pin the new digest."""
    found = b"".join(hash_random_game(config) for config in ("hex8_2p", "square8_3p"))
    assert hashlib.sha256(found).hexdigest() == PINNED[ENCODING_VERSION]
