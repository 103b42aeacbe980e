"""The protocol of the RingRift web game's AI service (docs/guides/web-game.md).

- `messages`: the game's JSON bodies.
- `positions`, `moves`: converting its states to positions, and moves to its format.
- `referee`: the moves that each caller accepts, and those that stall it.
- `player`: answering a request with a model. This runs in a worker process.
- `routes`: the HTTP routes.
"""
