"""Back up, prune and restore against SeaweedFS, a real S3 server, through outages."""

import json
import os
import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.support.integration.cluster import StandaloneNode, use_fake_jobs
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.paths import ROOT

BACKUP = "s3://bucket/backup"
OUTAGE_S = 10
UNNEEDED_FILES = 1_200
"""More than one page of a listing."""
KEYS = {"AWS_ACCESS_KEY_ID": "test-key", "AWS_SECRET_ACCESS_KEY": "test-secret"}
FILL = f"""
import boto3, hashlib
s3 = boto3.client("s3")
if not s3.list_buckets()["Buckets"]:
    s3.create_bucket(Bucket="bucket")
for content in (b"%d" % number for number in range({UNNEEDED_FILES})):
    name = hashlib.sha256(content).hexdigest()
    s3.put_object(Bucket="bucket", Key=f"backup/files/{{name[:2]}}/{{name}}", Body=content)
"""
# The server sets the times of its objects, so the test cannot make them an hour old.
WITHOUT_GRACE = """
from ringrift.cli.main import main
from ringrift.node.data.backup import prune
prune.GRACE_S = 0
main()
"""
WAIT_BEFORE_FILES = """
import pathlib, time
from ringrift.cli.main import main
from ringrift.ops import restore
def wait_and_restore(*arguments, restore_files=restore.restore_files):
    (gate := pathlib.Path("gate")).touch()
    while gate.exists():
        time.sleep(0.1)
    return restore_files(*arguments)
restore.restore_files = wait_and_restore
main()
"""


def start_server(host: Host) -> None:
    weed = shutil.which("weed", path=f"{os.environ['PATH']}:{ROOT}/build/seaweedfs/bin")
    assert weed, "SeaweedFS is missing; run tests/integration/install.sh"
    host.env |= KEYS
    options = ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=32"]
    host.start(weed, "server", "-s3", f"-dir={host.home}", f"-ip={host.address}", *options)


def kill_server(host: Host) -> None:
    host.signal_all(signal.SIGKILL)
    host.process.wait()


def succeeds(host: Host, *command: str) -> bool:
    with suppress(AssertionError):
        host.run(*command)
        return True
    return False


def test_backup_prune_and_restore_survive_outages(network: Network) -> None:
    server, host, spare = map(network.add_host, ("s3", "node", "spare"))
    for client in (host, spare):
        client.env |= KEYS | {
            "AWS_ENDPOINT_URL": f"http://{server.address}:8333",
            "AWS_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
    start_server(server)
    wait_for("the bucket is filled", lambda: succeeds(host, sys.executable, "-c", FILL))
    use_fake_jobs(host, "selfplay")
    host.env |= {"RINGRIFT_BACKUP_TO": BACKUP, "RINGRIFT_BACKUP_INTERVAL_S": "2"}
    node = StandaloneNode(host, "laptop")
    wait_for("games", lambda: node.state().shards.rows)
    node.command("backup", "now")

    kill_server(server)
    wait_for("the backup fails", lambda: not succeeds(host, RINGRIFT, "backup", "status"))
    start_server(server)
    wait_for("the backup resumes", lambda: succeeds(host, RINGRIFT, "backup", "status"))

    prune = ("backup", "prune", BACKUP, "--json")
    assert json.loads(spare.run(RINGRIFT, *prune))["files"] == 0
    for options, count in ((["--dry-run"], UNNEEDED_FILES), ([], UNNEEDED_FILES), ([], 0)):
        output = spare.run(sys.executable, "-c", WITHOUT_GRACE, *prune, *options)
        assert json.loads(output)["files"] == count
    node.command("backup", "now")
    host.terminate()
    verified = json.loads(spare.run(RINGRIFT, "backup", "verify", BACKUP, "--json"))

    cluster = verified["snapshots"][-1]["cluster"][:8]
    restore = ("restore", BACKUP, "--confirm", cluster, "--allow-missing", "--json")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(spare.run, sys.executable, "-c", WAIT_BEFORE_FILES, *restore)
        wait_for("the snapshot is read", (spare.home / "gate").exists)
        kill_server(server)
        (spare.home / "gate").unlink()
        time.sleep(OUTAGE_S)
        start_server(server)
        result = json.loads(running.result())
    assert result["files"] > 1 and result["missing_files"] == 0

    with pytest.raises(AssertionError, match="NoSuchBucket: "):
        spare.run(RINGRIFT, "backup", "list", "s3://absent/backup")
    spare.env["AWS_SECRET_ACCESS_KEY"] = "mistyped"
    with pytest.raises(AssertionError, match=r"SignatureDoesNotMatch: .* AWS_SECRET_ACCESS_KEY"):
        spare.run(RINGRIFT, "backup", "list", BACKUP)
