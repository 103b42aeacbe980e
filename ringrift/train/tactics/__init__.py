"""Exact answers about a single turn, from the engine itself.

`walk` enumerates the ways to finish a turn, and does not import PyTorch. `quiet` lets it skip the
ends of turns that cannot win. `wins` finds a turn that wins, and `safety` a turn after which the
next player has none.

A position can have millions of capture chains, so all work is limited. The limits count positions,
not seconds, so that every machine gives the same answer.
"""
