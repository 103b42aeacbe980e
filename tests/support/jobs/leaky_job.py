"""A job that prints the texts in a JSON file and then fails with them in its error message.

Usage: leaky_job.py FILE
"""

import json
import os
import sys
import time
from pathlib import Path

from ringrift.train import job

HOSTILE_TEXT = "\x1b]0;title\x07\x1b[2J [bold red]markup[/]"


def leak(*_: object) -> None:
    texts = json.loads(Path(sys.argv[1]).read_text())
    print(os.environ, HOSTILE_TEXT, *texts, sep="\n")
    for text in texts:  # The node reads each half separately.
        os.write(2, text[: len(text) // 2].encode())
        time.sleep(0.02)
        os.write(2, text[len(text) // 2 :].encode() + b"\n")
    raise RuntimeError(" ".join(texts)) from ValueError(texts)


if __name__ == "__main__":
    job._dispatch = leak  # type: ignore[reportPrivateUsage]
    os._exit(job.main())
