"""The evaluator gives the network's own answers, whatever it does for speed."""

import logging
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from replacing import ObjectPatcher

from ringrift.engine.config import Config
from ringrift.train.inference.evaluator import (
    BatchSplitter,
    DeviceError,
    Evaluator,
    EvaluatorError,
    has_native_bfloat16,
    load_evaluator,
    resolve_device,
    utilities,
)
from ringrift.train.network import Network, Outputs, initial_network
from ringrift.train.network.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.network.weights import WeightsError, WeightsInfo, save_weights

HEX8 = Config.parse("hex8_2p")


# Every kind of layer that folding must leave or merge.
RICH = {"squeeze": 4, "pooling_every": 2, "attention": 1, "attention_heads": 2}


def lively_network(config: Config = HEX8, **changes: int) -> Network:
    """Norms away from their start, so that folding them is put to the test."""
    network = initial_network(config, 3, "tiny", **{"blocks": 2, "channels": 16} | changes)
    generator = torch.Generator().manual_seed(1)
    for module in network.modules():
        if isinstance(module, torch.nn.BatchNorm2d):
            assert module.running_mean is not None and module.running_var is not None
            module.running_mean.normal_(0, 0.3, generator=generator)
            module.running_var.uniform_(0.5, 2, generator=generator)
            module.weight.data.uniform_(0.5, 1.5, generator=generator)
            module.bias.data.normal_(0, 0.3, generator=generator)
    return network.eval()


def planes(network: Network, batch: int) -> np.ndarray:
    a = network.architecture
    rng = np.random.default_rng(0)
    return (rng.random((batch, a.planes, a.height, a.width)) < 0.3).astype(np.float32)


@pytest.mark.parametrize("changes", [{}, RICH], ids=["plain", "rich"])
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
@pytest.mark.parametrize(("precision", "error"), [("float32", 1e-4), ("bfloat16", 0.1)])
def test_answers_are_those_of_the_network(
    config: str, precision: str, error: float, changes: dict[str, int]
):
    network = lively_network(Config.parse(config), **changes)
    batch = planes(network, 7)
    with torch.no_grad():
        outputs = network(torch.as_tensor(batch))
    evaluator = Evaluator(network, precision, "cpu")  # pyright: ignore[reportArgumentType]
    assert evaluator.precision == precision
    logits, values = evaluator.evaluate(batch)
    assert logits.dtype == values.dtype == np.float32
    np.testing.assert_allclose(logits, outputs.policy.numpy(), atol=error)
    np.testing.assert_allclose(values, utilities(outputs).numpy(), atol=error)


@pytest.mark.skipif(not can_pack(), reason="this processor or torch lacks the operators")
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
@pytest.mark.parametrize("changes", [{}, RICH], ids=["plain", "rich"])
def test_packing_changes_no_more_than_the_rounding(config: str, changes: dict[str, int]):
    network = lively_network(Config.parse(config), **changes)
    plain, quick = (
        fold_batch_norm(network, torch.bfloat16),
        pack_weights(fold_batch_norm(network, torch.bfloat16)),
    )
    for batch in (1, 7, 64, 65):
        x = torch.as_tensor(planes(network, batch)).bfloat16()
        x = x.contiguous(memory_format=torch.channels_last)
        with torch.inference_mode():
            one, other = plain(x), quick(x)
        torch.testing.assert_close(one.policy, other.policy, atol=0.1, rtol=0.02)
        torch.testing.assert_close(one.wins, other.wins, atol=0.1, rtol=0.02)


def test_without_the_operators_the_plain_network_answers(instead: ObjectPatcher):
    def refuse(_network: Network) -> Network:
        raise AssertionError("packed without the operators")

    instead(can_pack, lambda: False)
    instead(pack_weights, refuse)
    network = lively_network()
    batch = planes(network, 3)
    logits, _ = Evaluator(network, "bfloat16", "cpu").evaluate(batch)
    with torch.no_grad():
        expected = network(torch.as_tensor(batch)).policy.numpy()
    np.testing.assert_allclose(logits, expected, atol=0.1)


def test_two_seats_are_worth_their_chance_to_win():
    outputs = Outputs(torch.zeros(1, 5), torch.tensor([[2.0, 0.0]]), None)
    np.testing.assert_allclose(utilities(outputs), [[0.880797, 0.119203]], atol=1e-6)


@pytest.mark.parametrize("n", [3, 4])
def test_more_seats_are_worth_a_fifth_of_their_place_too(n: int):
    """Seat i ends in place i + 1, or all are alike."""
    sure = Outputs(torch.zeros(1, 5), 99 * torch.eye(n)[:1], 99 * torch.eye(n)[None])
    expected = 0.8 * np.eye(n)[0] + 0.2 * (n - np.arange(1, n + 1)) / (n - 1)
    np.testing.assert_allclose(utilities(sure)[0], expected, atol=1e-6)
    even = Outputs(torch.zeros(1, 5), torch.zeros(1, n), torch.zeros(1, n, n))
    np.testing.assert_allclose(utilities(even)[0], 0.8 / n + 0.1, atol=1e-6)


def test_the_network_handed_in_stays_as_it_was():
    network = lively_network()
    before = {name: tensor.clone() for name, tensor in network.state_dict().items()}
    Evaluator(network)
    after = network.state_dict()
    assert list(after) == list(before)
    assert all(torch.equal(before[name], after[name]) for name in before)


def test_the_start_up_check_refuses_a_rounding_that_is_off():
    """A value that hangs on a small difference of large numbers does not survive bfloat16."""
    network = lively_network()
    with torch.no_grad():
        network.value.wins.weight[0] = 300
        network.value.wins.weight[1] = 300.3
    assert Evaluator(network).precision == "float32"


def test_an_evaluator_comes_from_a_seed_or_from_a_file(tmp_path: Path):
    drawn = load_evaluator(HEX8, None, seed=3, precision="float32")
    network = initial_network(HEX8, seed=3)
    file = save_weights(
        tmp_path,
        network,
        WeightsInfo(
            config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
        ),
    )
    loaded = load_evaluator(HEX8, file.path, seed=9, sha256=file.sha256, precision="float32")
    batch = planes(network, 3)
    np.testing.assert_array_equal(drawn.evaluate(batch)[0], loaded.evaluate(batch)[0])
    with pytest.raises(WeightsError, match="does not hash to"):
        load_evaluator(HEX8, file.path, seed=9, sha256="0" * 64)


def test_a_network_that_search_cannot_feed_is_refused():
    with pytest.raises(EvaluatorError, match=r"scalars is 3; .* use one with scalars=0\.$"):
        Evaluator(lively_network(scalars=3))


def test_a_device_that_is_not_there_is_refused(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: False)
    assert resolve_device("auto") == resolve_device("cpu") == torch.device("cpu")
    with pytest.raises(DeviceError, match=r"device is 'cuda', which .*; use 'cpu'\.$"):
        resolve_device("cuda")
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    assert resolve_device("auto") == torch.device("cuda")


@pytest.mark.parametrize(
    "error",
    [
        torch.OutOfMemoryError(),
        RuntimeError("MPS backend out of memory (MPS allocated: 17.5 GB, other allocations: 1 GB)"),
        RuntimeError("cuDNN error: CUDNN_STATUS_ALLOC_FAILED"),
    ],
)
def test_a_batch_too_large_for_the_memory_is_halved_until_it_fits(
    error: RuntimeError, caplog: pytest.LogCaptureFixture
):
    sizes: list[int] = []

    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        sizes.append(len(batch))
        if len(batch) > 3:
            raise error
        return batch * 2, batch * 3

    fitting, batch = BatchSplitter(forward), torch.arange(10.0)
    with caplog.at_level(logging.WARNING):
        doubled, tripled = fitting(batch)
    assert torch.equal(doubled, batch * 2) and torch.equal(tripled, batch * 3)
    assert sizes == [10, 5, 2, 2, 2, 2, 2]
    assert [record.args for record in caplog.records] == [(10, 5), (5, 2)]
    sizes.clear()
    fitting(batch[:5])
    assert sizes == [2, 2, 1]


def test_wanted_logits_are_the_same_when_memory_is_short(
    instead: ObjectPatcher, caplog: pytest.LogCaptureFixture
):
    network = lively_network()
    batch, evaluator = planes(network, 7), Evaluator(network, "float32", "cpu")
    logits, values = evaluator.evaluate(batch)
    wanted = np.random.default_rng(0).integers(0, logits[0].size, (7, 5))
    places = torch.as_tensor((wanted + logits[0].size * np.arange(7)[:, None]).reshape(-1))

    def small(outputs: Outputs) -> torch.Tensor:
        if len(outputs.wins) > 3:
            raise torch.OutOfMemoryError
        return torch.softmax(outputs.wins, dim=1)

    for halved in (False, True):
        if halved:
            instead(utilities, small)
        given = [torch.as_tensor(batch[:2]), torch.as_tensor(batch[2:])]
        found, worth = evaluator.start(given, places)()
        np.testing.assert_allclose(found, np.take_along_axis(logits, wanted, 1).ravel(), atol=1e-5)
        np.testing.assert_allclose(worth, values, atol=1e-5)
        assert len(caplog.records) == halved


def test_another_error_of_a_device_is_not_tried_again():
    sizes: list[int] = []

    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        sizes.append(len(batch))
        raise RuntimeError("CUDA error: an illegal memory access was encountered")

    with pytest.raises(RuntimeError, match="illegal"):
        BatchSplitter(forward)(torch.arange(10.0))
    assert sizes == [10]


def test_bfloat16_must_be_native(monkeypatch: pytest.MonkeyPatch):
    """A T4 or V100 emulates it, many times slower than float32."""
    monkeypatch.setattr(torch.version, "hip", None)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "current_device", lambda: 0)
    for major, native in ((7, False), (8, True)):
        card = SimpleNamespace(major=major)
        monkeypatch.setattr(torch.cuda, "get_device_properties", lambda _, card=card: card)
        assert has_native_bfloat16(torch.device("cuda")) == native


def test_memory_without_room_for_one_position_is_an_error():
    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        raise torch.OutOfMemoryError

    with pytest.raises(torch.OutOfMemoryError):
        BatchSplitter(forward)(torch.arange(10.0))
