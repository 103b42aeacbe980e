"""Run many CLI commands of the build on PYTHONPATH, paying for its imports only once.

Each input line is a JSON list of arguments. Each output line is a JSON list of the exit code,
stdout, stderr and the actions that the command sent to a node.
"""

import json
import runpy
import sys
from pathlib import Path
from unittest.mock import patch

from ringrift.client import Client

# In the source tree of an older build, `tests` is that build's own package.
ringrift = runpy.run_path(str(Path(__file__).parents[1] / "cli.py"))["ringrift"]

if __name__ == "__main__":
    for line in sys.stdin:
        with patch.object(Client, "act", autospec=True, side_effect=Client.act) as act:
            result = ringrift(*json.loads(line))
        actions = [type(call.args[1]).__name__ for call in act.call_args_list]
        print(json.dumps([*result, actions]), flush=True)
