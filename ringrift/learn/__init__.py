"""`ringrift learn`: self-play, training, evaluation and promotion on one machine.

A run is an embedded standalone node with no port or socket (`run`). It also writes a journal of
events (`events`, `journal`), from which its status is derived (`progress`, `view`). A run can be
killed at any time and resumed without losing committed results.
"""
