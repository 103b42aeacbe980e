"""Released names and their replacements, which `moved.py` keeps importable.

Module names are relative to `ringrift`.
"""

from typing import Final

# Old module -> current module. A module that was split lists every part, separated by spaces.
MODULES: Final = {
    "engine.errors": "engine.config",
    "engine.kernels.bitmaps": "engine.kernels.board",
    "engine.kernels.hashing": "engine.kernels.symmetry",
    "engine.kernels.lines": "engine.kernels.territory",
    "engine.kernels.outcome": "engine.kernels.phases",
    "engine.kernels.placement": "engine.kernels.movement",
    "engine.kernels.planes": "engine.kernels.encoding",
    "engine.kernels.play": "engine.kernels.phases",
    "engine.kernels.recovery": "engine.kernels.movement",
    "engine.kernels.stacks": "engine.kernels.board",
    "engine.kernels.turn": "engine.kernels.phases",
    "engine.players": "engine.heuristic engine.baselines",
    "engine.players.baseline": "engine.baselines",
    "engine.players.evaluation": "engine.heuristic",
    "engine.players.reply": "engine.heuristic",
    "engine.players.stepwise": "engine.heuristic",
    "engine.players.turn": "engine.heuristic",
    "engine.players.uniform": "engine.baselines",
    "engine.rules": "engine.state",
    "engine.scratch": "engine.state",
    "engine.symmetry": "engine.kernels.symmetry",
    "engine.text": "engine.notation",
    "engine.text.cells": "engine.notation",
    "engine.text.moves": "engine.notation",
    "engine.text.states": "engine.notation",
    "remote": "client",
    "train.arena": "train.evaluation",
    "train.blocks": "train.rating",
    "train.carry": "train.generation",
    "train.checkpoint": "train.weights",
    "train.combine": "train.dataset",
    "train.devices": "train.evaluator",
    "train.dispatch": "train.job",
    "train.draw": "train.sampling",
    "train.encode": "engine.kernels.encoding",
    "train.encode.images": "engine.kernels.encoding",
    "train.encode.positions": "engine.kernels.encoding",
    "train.export": "train.dataset",
    "train.feedback.exploration": "train.feedback.curriculum",
    "train.feedback.intensity": "train.feedback.curriculum",
    "train.feedback.rollback": "train.feedback.regression",
    "train.feedback.signals": "train.feedback",
    "train.identity": "train.results",
    "train.losses": "train.learner",
    "train.monitor": "train.learner",
    "train.network.attention": "train.network.layers",
    "train.network.board": "train.network.layers",
    "train.network.heads": "train.network.layers",
    "train.network.packing": "train.network.folding",
    "train.network.presets": "train.network.architecture",
    "train.network.trunk": "train.network.layers",
    "train.openings": "train.evaluation",
    "train.pace": "train.world",
    "train.play": "train.replay",
    "train.rows": "train.records",
    "train.sealed": "train.artifacts",
    "train.search.forest": "train.search.tree",
    "train.search.images": "train.search.kernels",
    "train.search.proof": "train.search.tree",
    "train.search.schedule": "train.search.policy",
    "train.search.seats": "train.search.tree",
    "train.search.utility": "train.search.tree",
    "train.seeds": "train.world",
    "train.sequential": "train.promotion",
    "train.targets": "train.dataset",
    "train.velocity": "train.rating",
    "train.weighting": "train.sampling",
    "wire.gossip": "wire.peer",
    "wire.log": "wire.raft",
    "wire.rejoin": "wire.join",
    "wire.word": "wire.join",
}

# Current module -> {old name: current name}. An old method is written `CurrentClass.old_method`.
# A name that moved to another module is written `module:name`.
NAMES: Final[dict[str, dict[str, str]]] = {}

# Old module -> {old name: current name}, for names that mean something else in the current module.
SHADOWED_NAMES: Final = {"engine.players.stepwise": {"evaluate": "advantage_of"}}
