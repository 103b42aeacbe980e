"""Cluster-wide scheduling: controllers that turn the state and settings into commands.

`selfplay` and `training` queue jobs. `evaluation` queues matches, promotes candidates and chooses
the self-play model. `expiry` enforces timeouts. The leader proposes a controller's commands in
order and waits for them to be applied before running it again, so it never acts on stale state.
"""
