"""Commands that follow a stream end with their reader."""

import subprocess
import sys

import pytest

from tests.support.processes import open_process

QUIET_FOLLOWER = """
import time
from ringrift.cli.shared.streams import exit_when_output_closes
exit_when_output_closes()
print("line", flush=True)
time.sleep(600)
"""


@pytest.mark.extended
def test_quiet_follower_exits_when_its_reader_does():
    with open_process([sys.executable, "-c", QUIET_FOLLOWER], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"line\n"
            assert process.poll() is None
            process.stdout.close()
            assert process.wait(60) == 0
        finally:
            process.kill()
