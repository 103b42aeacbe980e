"""A short disk is freed from the sample caches that no job is using."""

import os

import pytest

from ringrift.node.worker import cache_eviction

OLDEST_FIRST = [
    "hex8_4p/training.samples",
    "hex8_3p/games.carry",
    "hex8_2p/a.samples",
    "hex8_3p/b.samples",
    "hex8_3p/c.samples",
    "hex8_2p/d.samples",
    "hex8_2p/new.samples",
]


@pytest.mark.parametrize(("free", "evicted"), [(100, ""), (99, "b"), (70, "abc"), (0, "abcd")])
def test_least_recently_trained_configuration_goes_first(tmp_path, monkeypatch, free, evicted):
    paths = [tmp_path / name for name in OLDEST_FIRST]
    for age, path in enumerate(paths):
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(bytes(10))
        os.utime(path, (age, age))
    monkeypatch.setattr(cache_eviction, "get_free_disk_bytes", lambda _: free)
    assert cache_eviction.evict_samples(tmp_path, 100, {"hex8_4p"}, now_s=10) == len(evicted)
    assert "".join(path.stem for path in paths if not path.exists()) == evicted
