"""Convert a trained model to another board size, board shape, player count or feature version.

A `scout` network has no weight that depends on the board size: its filters are local, its value
head pools over the cells, and its policy head scores origins and destinations. Conversion therefore
only has to remap seats and directions, and rescale the inputs that count pieces. The result plays
well without further training.

The rating anchors are converted here whenever they play, so existing results must not change.
"""

from collections.abc import Sequence

import torch
from msgspec.structs import asdict, replace
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.state import PLACE_PLANES, SEAT_PLANES, Tables, tables_for
from ringrift.train.network import Architecture, Network, architecture_for, build_board
from ringrift.train.network.lookahead import lookahead_size
from ringrift.train.network.network import create_blank_network
from ringrift.train.network.weights import CONFIG_FIELDS
from ringrift.wire.job import LookaheadVersion

_SPATIAL_SEAT_PLANES = 7
"""A seat's first planes show its pieces. The others are counters that cover the whole board."""
_SEAT_FEATURES = lookahead_size(3) - lookahead_size(2)
_PIECE_COUNT_FEATURES = [0, 3, 4]
"""The per-seat lookahead features that grow with the ring supply: stacks, markers and rings."""
_SHARED_POLICY_OUTPUTS = 2 + PLACE_PLANES + 1
"""Policy outputs that mean the same everywhere: origin, destination, placement and elimination."""
_HEX_TAPS = 7
_HEX_CENTER = 3


class TransferError(ValueError):
    """A model's architecture is tied to its game configuration."""


def transfer_network(network: Network, source: Config, target: Config) -> Network:
    """Return a copy of a network for `source` that plays `target`.

    Raises:
        TransferError: The architecture has weights that depend on the board size.
    """
    _check_transferable(network.architecture)
    old = tables_for(source)
    new = tables_for(target)
    weights = {name: tensor.clone() for name, tensor in network.state_dict().items()}
    stem = "trunk.stem.filter.weight"
    weights[stem] = _convert_stem(weights[stem], old, new)
    if old.is_hex != new.is_hex:
        weights = dict(_convert_filter(name, tensor) for name, tensor in weights.items())
    _convert_heads(weights, old, new)
    fields = asdict(network.architecture)
    options = {name: value for name, value in fields.items() if name not in CONFIG_FIELDS}
    converted = Network(architecture_for(target, "scout", **options), build_board(new))
    converted.load_state_dict(weights)
    return converted


def upgrade_lookahead(network: Network, version: LookaheadVersion) -> Network:
    """Return a network with the same weights whose lookahead features have at least `version`."""
    if network.lookahead is None or network.architecture.lookahead_version >= version:
        return network
    architecture = replace(network.architecture, lookahead_version=version)
    upgraded = create_blank_network(network.lookahead.config, architecture)
    upgraded.load_state_dict(network.state_dict())
    return upgraded


def _check_transferable(architecture: Architecture) -> None:
    if not architecture.outlook or architecture.attention or architecture.stem != 1:
        raise TransferError(
            "This model's weights depend on its board. Only the scout presets can be transferred."
        )


def _map_seats(old: Tables, new: Tables) -> list[int]:
    """Return the source seat that each target seat imitates, counting from the player to move.

    The next player and the previous player keep their roles where the source has both.
    """
    if new.players == 2:
        return [0, 1]
    steps = (old.players - 2) / (new.players - 2)
    return [0, *(1 + int(opponent * steps + 0.5) for opponent in range(new.players - 1))]


def _convert_stem(stem: Tensor, old: Tables, new: Tables) -> Tensor:
    """Remap the seats of the 1 x 1 input layer, whose shape is [channels, inputs].

    The layer responds to each opposing piece as before, and to the mean of the opponents' counters.
    """
    seat_inputs = old.players * SEAT_PLANES, old.players * _SEAT_FEATURES
    planes, shared, counts = stem.split_with_sizes(
        [seat_inputs[0], stem.shape[1] - sum(seat_inputs), seat_inputs[1]], dim=1
    )
    seats = _map_seats(old, new)
    planes = planes.reshape(len(stem), old.players, SEAT_PLANES)[:, seats]
    counts = counts.reshape(len(stem), old.players, _SEAT_FEATURES)[:, seats]
    opponent_scale = (old.players - 1) / (new.players - 1)
    planes[:, 1:, _SPATIAL_SEAT_PLANES:] *= opponent_scale
    counts[:, 1:] *= opponent_scale
    counts[:, :, _PIECE_COUNT_FEATURES] *= old.rings / new.rings
    return torch.cat([planes.flatten(1), shared, counts.flatten(1)], dim=1)


def _convert_filter(name: str, weight: Tensor) -> tuple[str, Tensor]:
    """Convert a filter between the hexagonal and square layouts. Return other tensors unchanged.

    The center tap is kept, and the neighbors share the sum of the source's neighbor taps.
    """
    if name.endswith("filter.product.weight"):
        taps = weight.reshape(len(weight), _HEX_TAPS, -1)
        center = taps[:, _HEX_CENTER]
        square = ((taps.sum(1) - center) / 8)[:, :, None, None].repeat(1, 1, 3, 3)
        square[:, :, 1, 1] = center
        return name.replace("product.weight", "convolution.weight"), square
    if name.endswith("filter.convolution.weight"):
        center = weight[:, :, 1, 1]
        taps = ((weight.sum((2, 3)) - center) / 6)[:, None].repeat(1, _HEX_TAPS, 1)
        taps[:, _HEX_CENTER] = center
        return name.replace("convolution.weight", "product.weight"), taps.flatten(1)
    return name, weight


def _convert_heads(weights: dict[str, Tensor], old: Tables, new: Tables) -> None:
    """Give each output of the target the weights of the corresponding source output."""
    seats = _map_seats(old, new)
    owners = [0, *(1 + seat for seat in seats)]
    rows = {
        "policy": _map_policy_outputs(old, new, owners, len(weights["policy.bias"])),
        "value.wins": seats,
        "auxiliary.owner": owners,
        "auxiliary.eliminations": seats,
    }
    for part in ("weight", "bias"):
        for head, selected in rows.items():
            if (name := f"{head}.{part}") in weights:
                weights[name] = weights[name][selected]
        if old.players != new.players:
            weights.pop(f"value.ranks.{part}", None)
            if new.players > 2:
                weights[f"value.ranks.{part}"] = _derive_rank_head(weights[f"value.wins.{part}"])


def _map_policy_outputs(old: Tables, new: Tables, owners: Sequence[int], outputs: int) -> list[int]:
    """Return the source row of each policy output, in the order of `engine.kernels.encoding`."""
    lines = _SHARED_POLICY_OUTPUTS
    regions = lines + 2 * old.axes
    slides = regions + old.players + 1
    return [
        *range(lines),
        *(lines + index % (2 * old.axes) for index in range(2 * new.axes)),
        *(regions + owner for owner in owners),
        *(slides + direction % old.directions for direction in range(new.directions)),
        *range(slides + old.directions, outputs),
    ]


def _derive_rank_head(wins: Tensor) -> Tensor:
    """Build a rank head in which a seat that is more likely to win is more likely to rank high."""
    advantages = wins - wins.mean(0)
    slopes = torch.linspace(1, -1, len(wins))
    return torch.stack([advantage * slope for advantage in advantages for slope in slopes])
