"""`ringrift learn`: a standalone node with a starting model and a stopping rule.

A run is an ordinary data directory. `directory` adds what the node does not store, `start_model`
and `settings` prepare it, and `runner` runs the node inside the command.
"""
