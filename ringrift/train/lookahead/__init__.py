"""Turn a position into lookahead features by searching the current turn, without PyTorch.

`features` defines them. `turns` and the `*_search` modules find the gains, using the board geometry
in `areas` and `rays`.
"""
