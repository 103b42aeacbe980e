"""A job process that fails immediately, without the cost of playing games.

Usage: broken_job.py crash | lie | hang FILE

`hang` blocks while FILE exists, as on a hung network mount, and then runs the real job.
"""

import os
import resource
import sys
import time
from pathlib import Path

import msgspec

from ringrift.wire.job import Finished, SelfplayDone

if __name__ == "__main__":
    if sys.argv[1] == "crash":
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        os.abort()
    elif sys.argv[1] == "lie":
        result = Finished(SelfplayDone(games=2**53, decisions=2**53, seconds=-1.0))
        print(msgspec.json.encode(result).decode())
    else:
        while Path(sys.argv[2]).exists():
            time.sleep(0.5)
        os.execv(sys.executable, [sys.executable, "-P", "-m", "ringrift.train.job"])
