"""The command-line interface, with one lazily loaded module for each command or command group.

`main` lists the commands without importing them. Command modules import heavy dependencies
(Textual, the engine, the node) inside functions. A failure prints a short message to stderr and
exits with code 2 if the request was invalid, or 1 if it could not be completed.
"""
