"""Find a node, and read its models and games. This package imports neither PyTorch nor Numba.

- `connection`: locating a node, renewing the certificate and failing over.
- `references`: the syntax of model references, and matching them against a list of models.
- `registry`: `ModelRegistry`, which resolves a reference to a verified local file.
- `sources`: running nodes and the data directory of a stopped node.
- `cache`: the size-limited download cache.
- `lineage`, `games`: the metadata of exported models, and the selection of games to export.
- `evidence`: archived verdicts, and waiting for an endorsement.
- `verification`: checking a promotion certificate against a cluster's root and members.
"""
