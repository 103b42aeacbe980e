"""Compile the move server's kernels for a wheel or image: `python -m ringrift.serve.precompile`.

A worker that compiles a kernel itself keeps the compiler in memory. In a 512 MiB container, that
leaves too little for a level-10 tree.
"""

from ringrift.player.model import load_model
from ringrift.serve.webgame.player import warm_up

# The lookahead kernels, and those that call them, differ between small and large boards.
_CONFIGS = ("hex8_2p", "square19_2p")


def compile_serving_kernels() -> None:
    """Load or compile every kernel that serving the built-in models needs."""
    for config in _CONFIGS:
        warm_up(load_model(f"{config}:builtin"))


if __name__ == "__main__":
    compile_serving_kernels()
