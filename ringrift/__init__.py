"""RingRift: AlphaZero-style training for a territory board game, on a fleet that comes and goes.

One executable, three faces: a peer (``ringrift node``), its dashboard (``ringrift tui``) and its
physician (``ringrift doctor``). docs/architecture.md says where everything is.
"""

from ringrift.moved import find_moved_modules

__version__ = "0.2.0"

find_moved_modules()
