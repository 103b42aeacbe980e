"""Positions that are decided within a turn or two."""

import numpy as np

from ringrift import Game
from ringrift.engine.kernels import new_scratch, write_planes

EDGE_CAPTURE = (
    "RR1|square19|n=2|ph=ring_placement|p=1|hand=70,70|elim=0,1|terr=0,0|S=10,0:1;18,7:12|M=3,7:2;"
    "3,15:2;10,3:1;16,2:2|C=|must=-|pend=-|rec=0|act=0|lps=1:1-:0:0|swap=0|win=-"
)
"""A large-board win that needs a long first move."""
TWO_CLAIMS = (
    "RR1|square8|n=3|ph=ring_placement|p=1|hand=1,4,2|elim=10,15,12|terr=0,10,7|S=0,1:2321;0,3:2;"
    "1,0:3;5,2:131;7,4:3|M=0,0:1;0,2:3;0,6:2;3,7:2;4,7:2;5,5:1;5,7:1;6,7:3|C=0,7:3;1,7:3;2,0:3;"
    "2,7:3;3,0:3;4,0:3;5,0:3;5,1:2;6,0:2;6,1:2;6,2:2;7,0:2;7,1:2;7,2:2;7,5:2;7,6:2;7,7:2|must=-"
    "|pend=-|rec=0|act=0|lps=1:1--:0:0|swap=0|win=-"
)
"""A win that needs two claims."""
THREE_RINGS = (
    "RR1|square8|n=2|ph=ring_placement|p=2|hand=9,8|elim=9,7|terr=0,3|S=6,2:222|M=0,1:1;0,3:1;"
    "3,4:1;5,4:1|C=6,7:2;7,6:2;7,7:2|must=-|pend=-|rec=0|act=0|lps=1:11:0:0|swap=0|win=-"
)
"""A win that starts by placing three rings."""
ALTERNATING_RINGS = (
    "RR1|square8|n=3|ph=ring_placement|p=1|hand=13,14,14|elim=1,4,2|terr=0,0,0|S=1,0:113131"
    "|M=0,0:2;0,6:3;6,0:2;7,0:1;7,7:1|C=|must=-|pend=-|rec=0|act=0|lps=1:1--:0:0|swap=0|win=-"
)
"""A win that depends on the order of buried rings."""
LONG_CHAIN = (
    "RR1|hex8|n=2|ph=ring_placement|p=1|hand=10,13|elim=0,4|terr=0,0|S=0,0,0:111;1,-4,3:1112;"
    "3,-4,1:11|M=-4,3,1:2;-1,4,-3:2;0,4,-4:1;1,3,-4:2;4,0,-4:2|C=|must=-|pend=-|rec=0|act=0"
    "|lps=1:1-:0:0|swap=0|win=-"
)
"""A win among many capture chains."""
DECLINED_CAPTURE = (
    "RR1|square8|n=4|ph=ring_placement|p=2|hand=13,12,13,15|elim=2,8,3,2|terr=3,7,2,2|S=0,0:11;"
    "3,6:1;5,7:1|M=7,0:3|C=0,4:2;0,5:4;0,6:3;0,7:3;1,5:4;1,6:1;1,7:2;2,6:1;2,7:2;3,5:1;3,7:2;"
    "6,7:2;7,6:2;7,7:2|must=-|pend=-|rec=0|act=0|lps=1:11--:0:0|swap=0|win=-"
)
"""A win that needs `skip_capture`."""
BLOCKED_STACK = (
    "RR1|hex8|n=2|ph=ring_placement|p=1|hand=0,2|elim=12,9|terr=1,1"
    "|S=-4,0,4:111111;-4,4,0:22;3,1,-4:22;4,-4,0:222"
    "|M=-4,1,3:2;-4,2,2:1;-4,3,1:1;-2,4,-2:1;-1,1,0:2;0,4,-4:1;1,0,-1:1;4,-1,-3:2;4,0,-4:1"
    "|C=-3,0,3:1;-3,1,2:2|must=-|pend=-|rec=0|act=0|lps=1:0-:0:0|swap=0|win=-"
)
"""A win by forced elimination."""
AVOIDABLE_LOSS = (
    "RR1|square8|n=2|ph=ring_placement|p=1|hand=5,7|elim=9,11|terr=1,0|S=0,0:1111|M=0,5:2;4,4:2;"
    "6,7:1|C=0,1:1|must=-|pend=-|rec=0|act=0|lps=1:1-:0:0|swap=0|win=-"
)
"""Few turns prevent a win of seat 2."""
FORCED_LOSS = (
    "RR1|square8|n=2|ph=ring_placement|p=1|hand=5,7|elim=9,11|terr=1,0|S=0,0:1111|M=0,7:1;6,1:2;"
    "7,2:2|C=0,1:1|must=-|pend=-|rec=0|act=0|lps=1:1-:0:0|swap=0|win=-"
)
"""No turn prevents a win of seat 2."""


def encode(state):
    """Return a batch with the input planes of one position."""
    game = Game.from_text(state)
    t = game.tables
    planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
    write_planes(t, game.row, planes[0], new_scratch(t))
    return planes
