"""The command-line interface: one lazily loaded module for each command or command group.

`commands` lists the commands, `main` runs one, and `shared/` has their common options and output.
A command parses its options, calls an operation in `ringrift.ops` and prints the result. It imports
heavy dependencies (Textual, httpx, the engine, the node) inside its function.

The command lines in a module's docstring are its examples in docs/reference/cli.md.
"""
