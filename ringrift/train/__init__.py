"""Self-play, training and evaluation on one machine, independent of the cluster.

Subpackages:
    runner: Fork server, kernel precompilation and validation of imported files.
    training: The training loop, losses and multi-GPU support.
    games: Self-play, warm-start games and evaluation matches.
    inference: Model evaluators and the inference server.
    data: Shards, replay, datasets and batches.
    cpu: Faster CPU equivalents of the networks.
    network, search: Network architectures and tree search.
    lookahead: The input features that a search of the current turn computes.
    base: Job context, process setup, GPU errors and durable files.

`job` is the entry point of a job process, and `together` is the entry point for `torchrun`.
"""
