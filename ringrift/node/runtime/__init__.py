"""Node infrastructure: settings, clocks, disk access, background loops, events and logging.

Drivers receive their clock, disk and random generator as arguments, so tests can replace them.
"""
