"""The complete network and its weight initialization."""

from collections.abc import Callable
from typing import NamedTuple

import torch
from torch import Tensor, nn

from ringrift.base.arguments import convert_arguments
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.torch_state import BlankParameters, default_torch_modes
from ringrift.train.network.architecture import (
    LOOKAHEAD_BOARD_BY_SIDE,
    Architecture,
    ArchitectureError,
    architecture_for,
)
from ringrift.train.network.inputs import unpack_inputs
from ringrift.train.network.layers import (
    AttentionBlock,
    AuxiliaryHeads,
    Board,
    BoardAttention,
    Film,
    Trunk,
    ValueHead,
    build_board,
    from_grid,
    is_plain_float32,
)
from ringrift.train.network.lookahead import Lookahead
from ringrift.train.network.scalars import DerivedScalars, needs_external_scalars

_OUTPUT_INIT_SCALE = 0.1


class Outputs(NamedTuple):
    """Network outputs for B positions with n seats, in turn order starting with the mover.

    Auxiliary outputs are None unless the network has the head and is called with `auxiliary=True`.

    Attributes:
        policy: [B, actions] policy logits. Entries for illegal choices are undefined.
        wins: [B, n] logits for the winning seat.
        ranks: [B, n, n] logits indexed by (seat, place - 1), or None with two players.
        owner: Auxiliary [B, cells, 1 + n] logits for each cell's final owner. Class 0 is unowned.
        eliminations: Auxiliary [B, n] final eliminations as a fraction of the victory threshold.
    """

    policy: Tensor
    wins: Tensor
    ranks: Tensor | None
    owner: Tensor | None = None
    eliminations: Tensor | None = None


class Network(nn.Module):
    """The policy and value network. `engine.kernels.encoding` defines its inputs and actions.

    Create one with `initial_network` or `weights.load_weights`.

    Args:
        architecture: The network's hyperparameters.
        board: The cell layout, from `build_board`.
    """

    places: Tensor | None
    stem_filter: Callable[[Tensor, Tensor], Tensor] | None = None
    """If set, replaces the stem's convolution of unpacked float32 planes on the CPU."""

    def __init__(self, architecture: Architecture, board: Board) -> None:
        super().__init__()
        a = self.architecture = architecture
        self.board, self.cells = board, board.cells
        # Grid index of each cell, or None if the board fills the grid.
        places = board.grid_indices if board.cells < board.height * board.width else None
        self.register_buffer("places", places, persistent=False)
        self.trunk = Trunk(a, board)
        self.lookahead = (
            Lookahead(Config(LOOKAHEAD_BOARD_BY_SIDE[a.height], a.players), a.lookahead_version)
            if a.outlook
            else None
        )
        derives_scalars = a.scalars and not needs_external_scalars(a)
        self.derived_scalars = DerivedScalars(a) if derives_scalars else None
        outputs = a.policy_planes if self.lookahead is None else self.lookahead.outputs
        self.policy = nn.Linear(a.channels, outputs)
        self.value = ValueHead(a, board)
        self.auxiliary = AuxiliaryHeads(a)

    def forward(
        self,
        planes: Tensor,
        scalars: Tensor | None = None,
        *,
        auxiliary: bool = False,
        wanted: tuple[Tensor, Tensor] | None = None,
    ) -> Outputs:
        """Evaluate a batch of positions.

        Args:
            planes: Input planes of shape [B, P, H, W]. A network with lookahead features also
                accepts the result of `inputs.pack_inputs`, which it can evaluate entirely on a GPU.
            scalars: Conditioning features [B, S], if the architecture uses them. A network with
                lookahead features derives them by default.
            auxiliary: Also compute the auxiliary heads.
            wanted: Positions int64[R] and their actions int64[R, K]. If given, the policy output
                has shape [R, K] and holds only these logits.

        Returns:
            The policy, value and auxiliary outputs.

        Raises:
            ArchitectureError: `scalars` does not match the architecture. Ignoring a mismatch would
                silently weaken play.
        """
        expected = self.architecture.scalars
        derived = 0 if self.derived_scalars is None else expected
        if (derived if scalars is None else scalars.shape[1]) != expected:
            raise ArchitectureError(
                f"This network expects {expected} scalars per position. "
                "Pass exactly that many, or omit them and use a network with scalars=0."
            )
        x = self._apply_trunk(planes, scalars)
        hidden, wins, ranks = self.value(x)
        if wanted is None:
            policy = self._flatten_policy(self.policy(x))
        else:
            policy = self._select_logits(self.policy(x.index_select(0, wanted[0])), wanted[1])
        if not auxiliary:
            return Outputs(policy, wins, ranks)
        return Outputs(policy, wins, ranks, *self.auxiliary(x, hidden))

    def build_stem_inputs(self, planes: Tensor) -> Tensor:
        """Convert a batch to `[B, cells, P + lookahead features]`.

        Args:
            planes: The input planes, in either form that `forward` accepts.
        """
        if self.lookahead is None:
            return self._select_cells(planes)
        if planes.dim() == 2:
            planes, features = unpack_inputs(tables_for(self.lookahead.config), planes)
            return torch.cat([self._select_cells(planes), features], 2)
        return self.lookahead(self._select_cells(planes))

    def _apply_trunk(self, planes: Tensor, scalars: Tensor | None) -> Tensor:
        if self.stem_filter is not None and planes.dim() != 2 and is_plain_float32(planes):
            stem = self.trunk.stem
            filtered = self.stem_filter(planes, stem.get_parameter("filter.weight"))
            return self.trunk.finish(stem.finish(filtered), scalars)
        rows = self.build_stem_inputs(planes)
        if scalars is None and self.derived_scalars is not None:
            scalars = self.derived_scalars(rows)
        return self.trunk(rows, scalars)

    def _select_cells(self, planes: Tensor) -> Tensor:
        """Convert planes `[B, P, H, W]` to `[B, cells, P]`."""
        rows = from_grid(planes.contiguous(memory_format=torch.channels_last))
        return rows if self.places is None else rows.index_select(1, self.places)

    def _select_logits(self, x: Tensor, actions: Tensor) -> Tensor:
        """Convert per-cell policy outputs `[R, cells, planes]` to the logits of `actions`."""
        if self.lookahead is not None:
            return self.lookahead.logits(x, actions)
        return self._flatten_policy(x).gather(1, actions)

    def _flatten_policy(self, x: Tensor) -> Tensor:
        """Convert per-cell policy outputs `[B, cells, planes]` to logits `[B, actions]`."""
        if self.lookahead is not None:
            return self.lookahead.logits(x)
        if self.places is not None:
            a = self.architecture
            grid = x.new_zeros(x.shape[0], a.height * a.width, x.shape[2])
            x = grid.index_copy(1, self.places, x)
        return x.transpose(1, 2).flatten(1)


def create_blank_network(config: Config, architecture: Architecture) -> Network:
    """Create a float32 network whose weights the caller must set."""
    with BlankParameters():
        return Network(architecture, build_board(tables_for(config)))


@convert_arguments
@default_torch_modes()
def initial_network(
    config: Config, seed: int, preset: str = "tiny", **changes: int | float | bool
) -> Network:
    """Create an untrained network with deterministic weights.

    Layers use He initialization (He et al. 2015). The policy head is scaled down to be nearly
    uniform. The value head starts at zero: with small random values, whether search beats a random
    player would depend on the seed. Attention output layers are scaled down, and FiLM starts as the
    identity.

    Args:
        config: The game configuration.
        seed: Random seed for the weights.
        preset: A key of `PRESETS`.
        **changes: Overrides for `Architecture` fields.

    Returns:
        The network, on the CPU and in training mode.

    Raises:
        ArchitectureError: The preset or an override is invalid.
    """
    network = create_blank_network(config, architecture_for(config, preset, **changes))
    generator = torch.Generator().manual_seed(seed % 2**63)
    with torch.no_grad():
        for module in network.modules():
            _init_weights(module, generator)
        for part in network.modules():
            _shrink_output_layers(part)
    return network


def _init_weights(module: nn.Module, generator: torch.Generator) -> None:
    if isinstance(module, nn.Conv2d | nn.Linear):
        nn.init.kaiming_normal_(module.weight, nonlinearity="relu", generator=generator)
        if module.bias is not None:
            module.bias.zero_()
    elif isinstance(module, BoardAttention):
        module.initialise(generator)


def _shrink_output_layers(part: nn.Module) -> None:
    """Scale down or zero the output layers so that initial predictions are neutral."""
    if isinstance(part, Network):
        part.policy.weight.mul_(_OUTPUT_INIT_SCALE)
    elif isinstance(part, ValueHead):
        part.wins.weight.zero_()
        if part.ranks is not None:
            part.ranks.weight.zero_()
    elif isinstance(part, AuxiliaryHeads):
        if part.owner is not None:
            part.owner.weight.mul_(_OUTPUT_INIT_SCALE)
        if part.eliminations is not None:
            part.eliminations.weight.zero_()
    elif isinstance(part, AttentionBlock):
        part.mixed.weight.mul_(_OUTPUT_INIT_SCALE)
        part.narrow.weight.mul_(_OUTPUT_INIT_SCALE)
    elif isinstance(part, Film):
        part.out.weight.zero_()
