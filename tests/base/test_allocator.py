"""Freed memory is returned to the operating system."""

import platform
import subprocess
import sys

import pytest

SCRIPT = """
import threading, psutil
from ringrift.base.allocator import release_free_memory, use_single_arena

def allocate():
    bytes(bytearray(30_000_000))  # Freeing a large block raises glibc's trim threshold.
    blocks = [bytearray(b"x") * 10_000 for _ in range(3_000)]
    kept.extend(blocks[:1_000:100])

kept = []
use_single_arena()
before = psutil.Process().memory_info().rss
thread = threading.Thread(target=allocate)
thread.start()
thread.join()
release_free_memory()
print(psutil.Process().memory_info().rss - before)
"""


@pytest.mark.extended
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="requires glibc")
def test_memory_freed_by_a_worker_thread_is_released():
    assert int(subprocess.check_output([sys.executable, "-c", SCRIPT])) < 5_000_000
