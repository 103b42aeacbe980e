"""Calls that differ between the PyTorch versions that ringrift accepts."""

from ringrift.train.training import learner


def test_ranks_skip_buffer_broadcasts_before_pytorch_2_13(monkeypatch):
    class OldParallel:
        def __init__(self, module, broadcast_buffers=True, init_sync=True):
            self.syncs = broadcast_buffers or init_sync

    monkeypatch.setattr(learner, "DistributedDataParallel", OldParallel)
    assert not learner._wrap_without_sync(None).syncs
