"""Node infrastructure: background loops, disk guards, events and logging.

Drivers receive their clock, disk and random generator as arguments, so tests can replace them.
"""
