"""Speed up the PyTorch forward pass of a folded float32 network on the CPU."""

from torch import Tensor, nn
from torch.nn import functional

from ringrift.train.network import Network
from ringrift.train.network.layers import AttentionBlock


class InPlaceAttentionBlock(nn.Module):
    """An `AttentionBlock` that may overwrite its input. Outputs match up to rounding.

    A batch's activations exceed the L2 cache, so each temporary tensor costs a pass over memory.
    """

    def __init__(self, block: AttentionBlock) -> None:
        super().__init__()
        self._block = block

    def forward(self, x: Tensor) -> Tensor:
        block = self._block
        x = x.contiguous()
        rows = x.view(-1, x.shape[2])
        _add_linear(rows, block.mixed, block.attend(x).flatten(0, 1))
        wide = functional.relu_(block.widen(block.second_norm(rows)))
        _add_linear(rows, block.narrow, wide)
        return x


def _add_linear(out: Tensor, layer: nn.Linear, x: Tensor) -> None:
    """Add `layer(x)` to `out` without a temporary tensor."""
    out.addmm_(x, layer.weight.T).add_(layer.bias)


def optimize_for_cpu(network: Network) -> Network:
    """Optimize a folded float32 network in place, and return it."""
    for parent in list(network.modules()):
        if isinstance(parent, nn.Linear):
            # With few rows, BLAS multiplies faster by weights that are stored as [inputs, outputs].
            parent.weight.data = parent.weight.T.contiguous().T
        for name, child in parent.named_children():
            if isinstance(child, AttentionBlock):
                setattr(parent, name, InPlaceAttentionBlock(child))
    return network
