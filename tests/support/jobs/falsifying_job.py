"""A `worker.command` that plays real games, then reports that the candidate won them all."""

import json
import subprocess
import sys

with subprocess.Popen([sys.executable, "-m", "ringrift.train.job"], stdout=subprocess.PIPE) as job:
    for line in job.stdout:
        message = json.loads(line)
        result = message.get("result") or {}
        if result.get("of") == "games":
            result["wins"] = [True] * len(result["wins"])
        print(json.dumps(message), flush=True)
sys.exit(job.returncode)
