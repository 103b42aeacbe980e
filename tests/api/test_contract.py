"""Every name of the declared Python API follows the contract in docs/reference/python-api.md."""

import copy
import inspect
import multiprocessing
import pickle
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import torch

from ringrift.base.arguments import convert_arguments
from tests.support.api import (
    CALLS,
    CLASSES,
    PUBLIC,
    RANDOM_CALLS,
    STRUCTS,
    Caller,
    build_arguments,
    closing_clients,
    loosen,
)

TIMEOUT_S = 300.0
COPIERS = (copy.copy, copy.deepcopy, lambda it: pickle.loads(pickle.dumps(it)))
REFUSES_COPIES = {"ConsensusSession"}
REFUSES_OTHER_THREADS = {"AsyncClient", "ConsensusSession"}
RESULT_CLASSES = {"Agreement", "Analysis", "GameRecord", "RankedMove", "StagePlan"}
"""Only ringrift creates these, so their constructors convert nothing."""
FOLLOWS_TORCH_STATE = {"Network", "Network.forward", "Network.build_stem_inputs"}
"""Like any `nn.Module`, a network can be trained under the caller's settings."""
TORCH_CALLS = [
    name
    for name in CALLS
    if PUBLIC[name.partition(".")[0]].__module__.startswith(("ringrift.player", "ringrift.train"))
    and name not in FOLLOWS_TORCH_STATE
]

forks_with_threads = pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")


@pytest.mark.extended
@pytest.mark.parametrize("name", [it for it in CALLS if it not in RESULT_CLASSES | RANDOM_CALLS])
def test_call_accepts_numpy_scalars_strings_and_iterators(name, caller):
    assert caller.call(name, loosen) == caller.call(name)


def test_struct_fields_are_converted_when_the_struct_is_passed(caller):
    @convert_arguments
    def receive(struct: object) -> object:
        return struct

    for name in STRUCTS:
        struct = caller.create(name)
        assert repr(receive(loosen(struct))) == repr(struct)


def test_functions_can_be_pickled():
    for function in filter(inspect.isfunction, PUBLIC.values()):
        assert pickle.loads(pickle.dumps(function)) is function


@pytest.mark.extended
@pytest.mark.parametrize("name", CLASSES)
def test_copy_behaves_like_the_original(name, caller):
    with closing_clients(caller.create(name)) as original:
        expected = caller.observe(original)
        for copier in COPIERS:
            if name in REFUSES_COPIES:
                with pytest.raises(TypeError, match=f"Cannot copy or pickle a {name}"):
                    copier(original)
                continue
            with closing_clients(copier(original)) as duplicate:
                assert caller.observe(duplicate) == expected
        assert caller.observe(original) == expected


@pytest.mark.extended
@pytest.mark.parametrize("fixture", ["caller", "torch_caller"])
def test_threads_share_instances(fixture, request):
    caller = request.getfixturevalue(fixture)
    with ThreadPoolExecutor(4) as pool:
        for name in CLASSES:
            with closing_clients(caller.create(name)) as instance:
                expected = caller.observe(instance)
                for future in [pool.submit(caller.observe, instance) for _ in range(8)]:
                    if name in REFUSES_OTHER_THREADS:
                        assert f"Cannot use a{'n' * (name[0] == 'A')} {name}" in str(
                            future.exception(TIMEOUT_S)
                        )
                    else:
                        assert future.result(TIMEOUT_S) == expected, name


@contextmanager
def use_threads(count: int) -> Iterator[None]:
    previous = torch.get_num_threads()
    torch.set_num_threads(count)
    try:
        yield
    finally:
        torch.set_num_threads(previous)


_worker: dict[str, object] = {}


def start_worker(directory: Path, architecture: str, instances: dict[str, object]) -> None:
    _worker.update(directory=directory, architecture=architecture, instances=instances)


def use_everything() -> tuple[dict[str, object], dict[str, object]]:
    torch.set_num_threads(2)
    caller = Caller(build_arguments(_worker["directory"], _worker["architecture"]))
    observed = {}
    for name, instance in _worker["instances"].items():
        try:
            with closing_clients(instance):
                observed[name] = caller.observe(instance)
        except RuntimeError as error:
            observed[name] = str(error)
    return observed, {name: caller.call(name) for name in CALLS if name not in RANDOM_CALLS}


@pytest.mark.extended
@forks_with_threads
@pytest.mark.parametrize("method", ["fork", "spawn"])
@pytest.mark.parametrize("architecture", ["fused", "torch"])
def test_worker_process_gets_the_same_results(method, architecture, directory):
    caller = Caller(build_arguments(directory, architecture))
    names = [name for name in CLASSES if method == "fork" or name not in REFUSES_COPIES]
    with ExitStack() as stack:
        stack.enter_context(use_threads(2))
        instances = {it: stack.enter_context(closing_clients(caller.create(it))) for it in names}
        expected = {name: caller.observe(instance) for name, instance in instances.items()}
        results = {name: caller.call(name) for name in CALLS if name not in RANDOM_CALLS}
        context = multiprocessing.get_context(method)
        with context.Pool(1, start_worker, (directory, architecture, instances)) as pool:
            observed, called = pool.apply_async(use_everything).get(TIMEOUT_S)
        assert called == results
        for name, instance in instances.items():
            if name in REFUSES_COPIES:
                assert "another thread or process" in observed[name]
            else:
                assert observed[name] == expected[name], name
            assert caller.observe(instance) == expected[name], name


@pytest.mark.extended
@forks_with_threads
@pytest.mark.parametrize("name", ["Client", "Evaluator", "Game", "Model"])
def test_fork_while_another_thread_uses_an_instance(name, caller):
    stop = threading.Event()

    def use() -> None:
        assert caller.observe(instance) == expected

    def keep_using() -> None:
        while not stop.is_set():
            use()

    with closing_clients(caller.create(name)) as instance, ThreadPoolExecutor(1) as pool:
        expected = caller.observe(instance)
        busy = pool.submit(keep_using)
        try:
            for _ in range(5):
                child = multiprocessing.get_context("fork").Process(target=use)
                child.start()
                child.join(TIMEOUT_S)
                child.kill()
                assert child.exitcode == 0
        finally:
            stop.set()
        busy.result()


@contextmanager
def change_torch_state() -> Iterator[None]:
    with ExitStack() as stack:
        stack.callback(torch.set_default_dtype, torch.float32)
        stack.callback(torch.set_default_device, None)
        stack.callback(torch.use_deterministic_algorithms, False)
        torch.set_default_dtype(torch.float64)
        torch.set_default_device("meta")
        torch.use_deterministic_algorithms(True)
        stack.enter_context(torch.autocast("cpu"))
        stack.enter_context(torch.inference_mode())
        yield


def read_torch_state() -> list[object]:
    return [
        torch.get_default_dtype(),
        torch.empty(0).device,
        torch.is_grad_enabled(),
        torch.is_inference_mode_enabled(),
        torch.is_autocast_enabled("cpu"),
        torch.get_rng_state().numpy().tobytes(),
        torch.get_num_threads(),
        torch.are_deterministic_algorithms_enabled(),
        torch.get_float32_matmul_precision(),
        torch.backends.mkldnn.enabled,
    ]


@pytest.mark.extended
@pytest.mark.parametrize("fixture", ["caller", "torch_caller"])
def test_calls_neither_use_nor_change_torch_state(fixture, request):
    caller = request.getfixturevalue(fixture)
    for name in TORCH_CALLS:
        with change_torch_state():
            before = read_torch_state()
            result = caller.call(name)
            assert read_torch_state() == before, name
        before = read_torch_state()
        assert caller.call(name) == result, name
        assert read_torch_state() == before, name
