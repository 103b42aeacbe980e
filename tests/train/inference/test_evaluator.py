"""Evaluator accuracy, device selection and out-of-memory handling."""

import logging
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from ringrift.engine.config import Config
from ringrift.train.base.cuda import MEMORY_RETRY_BATCHES, upload
from ringrift.train.cpu.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.inference.evaluator import (
    BatchSplitter,
    DeviceError,
    Evaluator,
    EvaluatorError,
    load_evaluator,
    resolve_device,
)
from ringrift.train.inference.forward import utilities
from ringrift.train.network import Network, Outputs, initial_network
from ringrift.train.network.weights import WeightsError, WeightsInfo, save_weights
from tests.support.replacing import ObjectPatcher
from tests.support.train.networks import ALL_LAYER_TYPES, random_planes, randomized_network

HEX8 = Config.parse("hex8_2p")


@pytest.mark.extended
@pytest.mark.parametrize("changes", [{}, ALL_LAYER_TYPES], ids=["plain", "rich"])
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
@pytest.mark.parametrize(("precision", "error"), [("float32", 1e-4), ("bfloat16", 0.1)])
def test_outputs_match_original_network(
    config: str, precision: str, error: float, changes: dict[str, int]
):
    network = randomized_network(Config.parse(config), **changes)
    batch = random_planes(network, 7)
    with torch.no_grad():
        outputs = network(torch.as_tensor(batch))
    evaluator = Evaluator(network, precision, "cpu")  # pyright: ignore[reportArgumentType]
    assert evaluator.precision == precision
    logits, values = evaluator.evaluate(batch)
    assert logits.dtype == values.dtype == np.float32
    np.testing.assert_allclose(logits, outputs.policy.numpy(), atol=error)
    np.testing.assert_allclose(values, utilities(outputs).numpy(), atol=error)


@pytest.mark.extended
@pytest.mark.skipif(not can_pack(), reason="packed operators are unavailable")
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
@pytest.mark.parametrize("changes", [{}, ALL_LAYER_TYPES], ids=["plain", "rich"])
def test_weight_packing_preserves_outputs(config: str, changes: dict[str, int]):
    network = randomized_network(Config.parse(config), **changes)
    plain, quick = (
        fold_batch_norm(network, torch.bfloat16),
        pack_weights(fold_batch_norm(network, torch.bfloat16)),
    )
    for batch in (1, 7, 64, 65):
        x = torch.as_tensor(random_planes(network, batch)).bfloat16()
        x = x.contiguous(memory_format=torch.channels_last)
        with torch.inference_mode():
            one, other = plain(x), quick(x)
        torch.testing.assert_close(one.policy, other.policy, atol=0.1, rtol=0.02)
        torch.testing.assert_close(one.wins, other.wins, atol=0.1, rtol=0.02)


def test_packing_is_skipped_when_unsupported(instead: ObjectPatcher):
    def refuse(_network: Network) -> Network:
        raise AssertionError("packed without the operators")

    instead(can_pack, lambda: False)
    instead(pack_weights, refuse)
    network = randomized_network()
    batch = random_planes(network, 3)
    logits, _ = Evaluator(network, "bfloat16", "cpu").evaluate(batch)
    with torch.no_grad():
        expected = network(torch.as_tensor(batch)).policy.numpy()
    np.testing.assert_allclose(logits, expected, atol=0.1)


def test_two_player_utility_is_win_probability():
    outputs = Outputs(torch.zeros(1, 5), torch.tensor([[2.0, 0.0]]), None)
    np.testing.assert_allclose(utilities(outputs), [[0.880797, 0.119203]], atol=1e-6)


@pytest.mark.parametrize("n", [3, 4])
def test_multiplayer_utility_includes_rank(n: int):
    """Check a certain ranking and a uniform one."""
    sure = Outputs(torch.zeros(1, 5), 99 * torch.eye(n)[:1], 99 * torch.eye(n)[None])
    expected = 0.8 * np.eye(n)[0] + 0.2 * (n - np.arange(1, n + 1)) / (n - 1)
    np.testing.assert_allclose(utilities(sure)[0], expected, atol=1e-6)
    even = Outputs(torch.zeros(1, 5), torch.zeros(1, n), torch.zeros(1, n, n))
    np.testing.assert_allclose(utilities(even)[0], 0.8 / n + 0.1, atol=1e-6)


def test_original_network_is_not_modified():
    network = randomized_network()
    before = {name: tensor.clone() for name, tensor in network.state_dict().items()}
    Evaluator(network)
    after = network.state_dict()
    assert list(after) == list(before)
    assert all(torch.equal(before[name], after[name]) for name in before)


def test_inaccurate_bfloat16_falls_back_to_float32():
    """The value depends on a small difference of large numbers, which bfloat16 loses."""
    network = randomized_network(**ALL_LAYER_TYPES)
    with torch.no_grad():
        network.value.wins.weight[0] = 300
        network.value.wins.weight[1] = 300.3
    assert Evaluator(network).precision == "float32"


@pytest.mark.extended
def test_evaluator_loads_from_seed_or_file(tmp_path: Path):
    untrained = load_evaluator(HEX8, None, seed=3, precision="float32")
    network = initial_network(HEX8, seed=3)
    file = save_weights(
        tmp_path,
        network,
        WeightsInfo(
            config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
        ),
    )
    loaded = load_evaluator(HEX8, file.path, seed=9, sha256=file.sha256, precision="float32")
    batch = random_planes(network, 3)
    np.testing.assert_array_equal(untrained.evaluate(batch)[0], loaded.evaluate(batch)[0])
    with pytest.raises(WeightsError, match="expected SHA-256"):
        load_evaluator(HEX8, file.path, seed=9, sha256="0" * 64)


def test_model_with_scalar_inputs_is_rejected():
    with pytest.raises(EvaluatorError, match=r"3 scalar inputs.* scalars=0\.$"):
        Evaluator(randomized_network(scalars=3))


def test_unavailable_device_is_rejected(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: False)
    assert resolve_device("auto") == resolve_device("cpu") == torch.device("cpu")
    with pytest.raises(DeviceError, match=r"'cuda' is not available"):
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
def test_out_of_memory_halves_batch_until_it_fits(
    error: RuntimeError, caplog: pytest.LogCaptureFixture
):
    sizes: list[int] = []

    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        sizes.append(len(batch))
        if len(batch) > 3:
            raise error
        return batch * 2, batch * 3

    splitter, batch = BatchSplitter(forward), torch.arange(10.0)
    with caplog.at_level(logging.WARNING):
        doubled, tripled = splitter(batch)
    assert torch.equal(doubled, batch * 2) and torch.equal(tripled, batch * 3)
    assert sizes == [10, 5, 2, 2, 2, 2, 2]
    assert [record.args for record in caplog.records] == [(10, 5), (5, 2)]
    sizes.clear()
    splitter(batch[:5])
    assert sizes == [2, 2, 1]


def test_sparse_logits_survive_batch_splitting(
    instead: ObjectPatcher, caplog: pytest.LogCaptureFixture
):
    network = randomized_network()
    batch, evaluator = random_planes(network, 7), Evaluator(network, "float32", "cpu")
    logits, values = evaluator.evaluate(batch)
    wanted = np.random.default_rng(0).integers(0, logits[0].size, (7, 5))
    indices = torch.as_tensor((wanted + logits[0].size * np.arange(7)[:, None]).reshape(-1))

    def limited_upload(places, device):
        if len(places) > 3 * 5:
            raise torch.OutOfMemoryError
        return places

    for halved in (False, True):
        if halved:
            instead(upload, limited_upload)
        inputs = [torch.as_tensor(batch[:2]), torch.as_tensor(batch[2:])]
        found, actual_values = evaluator.start(inputs, indices)()
        np.testing.assert_allclose(found, np.take_along_axis(logits, wanted, 1).ravel(), atol=1e-5)
        np.testing.assert_allclose(actual_values, values, atol=1e-5)
        assert len(caplog.records) == halved


def test_other_device_errors_are_not_retried():
    sizes: list[int] = []

    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        sizes.append(len(batch))
        raise RuntimeError("CUDA error: an illegal memory access was encountered")

    with pytest.raises(RuntimeError, match="illegal"):
        BatchSplitter(forward)(torch.arange(10.0))
    assert sizes == [10]


def test_emulated_bfloat16_is_not_reported_as_native(monkeypatch: pytest.MonkeyPatch):
    """A T4 or V100 emulates bfloat16, which is many times slower than float32."""
    monkeypatch.setattr(torch.version, "hip", None)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "current_device", lambda: 0)
    for major, native in ((7, False), (8, True)):
        gpu = SimpleNamespace(major=major)
        monkeypatch.setattr(torch.cuda, "get_device_properties", lambda _, gpu=gpu: gpu)
        assert has_native_bfloat16(torch.device("cuda")) == native


def test_out_of_memory_on_single_position_is_raised():
    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        raise torch.OutOfMemoryError

    with pytest.raises(torch.OutOfMemoryError):
        BatchSplitter(forward)(torch.arange(10.0))


@pytest.mark.parametrize(("max_rows", "batches"), [(0, 1), (1, MEMORY_RETRY_BATCHES + 1)])
def test_whole_batches_return_once_memory_is_free(max_rows: int, batches: int):
    def forward(batch: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        if len(batch) > max_rows:
            raise torch.OutOfMemoryError
        return batch * len(batch), batch

    splitter = BatchSplitter(forward)
    with suppress(torch.OutOfMemoryError):
        splitter(torch.ones(2))
    max_rows = 2
    assert [splitter(torch.ones(2))[0].tolist() for _ in range(batches)][-1] == [2, 2]
