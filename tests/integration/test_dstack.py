"""A real dstack server accepts the autoscaler's requests. It has no cloud, so no run starts."""

import json
import re
import subprocess
import sys
from pathlib import Path

from tests.support.integration.cluster import is_listening
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.integration.root_tree import cached_directory
from tests.support.paths import ROOT

DSTACK_VERSION = "0.22.5"
API_TOKEN = "dstack-admin-token"
GUIDE = ROOT / "docs/guides/rented-gpus.md"
POST = """
import sys, httpx
url, token, body = sys.stdin.read().split(maxsplit=2)
headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
print(httpx.post(url, headers=headers, content=body, timeout=60).raise_for_status().text)
"""


def install_dstack(directory: Path) -> None:
    subprocess.run([sys.executable, "-m", "venv", directory], check=True)
    pip = [directory / "bin" / "python", "-m", "pip", "install", "--quiet", "--no-compile"]
    subprocess.run([*pip, f"dstack[server]=={DSTACK_VERSION}"], check=True)


def start_dstack(host: Host) -> None:
    python = cached_directory(f"dstack-{DSTACK_VERSION}", install_dstack) / "bin" / "python"
    host.env |= {
        "DSTACK_SERVER_DIR": str(host.home / "dstack"),
        "DSTACK_SERVER_ADMIN_TOKEN": API_TOKEN,
        "DSTACK_SERVER_BACKGROUND_PROCESSING_DISABLED": "1",
        "DSTACK_DEFAULT_CREDS_DISABLED": "1",
    }
    host.start(python, "-m", "uvicorn", "dstack._internal.server.main:app", "--port", "3000")
    wait_for("dstack listens", lambda: ":3000" in host.run("ss", "-ltn"))


def post(host: Host, path: str, **body: object):
    request = f"http://127.0.0.1:3000/api/{path} {API_TOKEN} {json.dumps(body)}"
    return json.loads(host.run(sys.executable, "-c", POST, stdin=request))


def test_dstack_accepts_the_pool_in_the_guide(network: Network) -> None:
    host = network.add_host("operator")
    start_dstack(host)
    host.run(RINGRIFT, "init")
    host.start(RINGRIFT, "node", "--profile", "voter")
    wait_for("the node starts", lambda: is_listening(host))
    pool = re.findall(r"```toml\n(.*?)```", GUIDE.read_text(), re.DOTALL)[0]
    path = host.home / "pool.toml"

    def scale(*options: str) -> dict:
        command = (RINGRIFT, "fleet", "scale", path, "--json", *options)
        return json.loads(host.run("sh", "-c", '"$@" || [ $? = 1 ]', "sh", *command))

    path.write_text(pool)
    host.env["DSTACK_TOKEN"] = "wrong"
    assert "Invalid token" in scale()["backend_error"]
    host.env["DSTACK_TOKEN"] = API_TOKEN
    path.write_text(pool.replace("spot_policy", "spot_polcy"))
    assert "spot_polcy" in scale()["actions"][0]["error"]
    path.write_text(pool)
    assert [action["error"] for action in scale()["actions"]] == [None, None]
    assert post(host, "runs/list") == []

    launched = scale("--apply", "--once")["workers"]
    runs = post(host, "runs/list")
    assert {run["run_spec"]["run_name"] for run in runs} == {each["name"] for each in launched}
    assert len(runs) == 2 and "rr1." not in json.dumps(runs)
    for run in runs:
        job = run["jobs"][0]["job_spec"]
        assert (job["max_duration"], job["requirements"]["max_price"]) == (12 * 3_600, 3)
        assert job["retry"] is None and run["run_spec"]["configuration"]["idle_duration"] == 0
        secret = job["env"]["RINGRIFT_JOIN_TOKEN"].removeprefix("${{ secrets.").removesuffix(" }}")
        assert post(host, "project/main/secrets/get", name=secret)["value"].startswith("rr1.")

    again = scale("--apply", "--once")
    assert (again["actions"], [w["condition"] for w in again["workers"]]) == ([], ["starting"] * 2)

    # A launch that never reached the server is looked up, and then stopped, by its name.
    (ledger_path,) = host.home.rglob("ledger.json")
    ledger = json.loads(ledger_path.read_text())
    lost = {"name": f"{ledger['pool']}-{ledger['id']}-000000", "condition": "unlisted", "since": 0}
    ledger["launches"].append(ledger["launches"][0] | lost)
    ledger_path.write_text(json.dumps(ledger))

    stopped = scale("--apply", "--once", "--size=0")["actions"]
    assert [(action["kind"], action["error"]) for action in stopped] == [("stop", None)] * 3
    assert [run["status"] for run in post(host, "runs/list")] == ["terminating"] * 2
    assert post(host, "project/main/secrets/list") == []
