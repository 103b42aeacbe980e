"""Cluster-wide scheduling: controllers that turn the state and settings into commands.

`selfplay`, `training` and `evaluation` queue the three kinds of work. They build on `feedback`,
`models` and `cluster`. The leader proposes a controller's commands in order and waits for them to
be applied before running it again, so it never acts on stale state.
"""
