"""Track which model a running self-play job plays, and which one it should switch to."""

from pathlib import Path

import trio
from msgspec.structs import replace

from ringrift.cluster.state.state import ClusterState
from ringrift.node.worker.kinds.base import JobError
from ringrift.wire.job import JobSpec, SelfplayJob, Weights


class ModelSwitch:
    """The model requests of one self-play job.

    A job switches in place only between models with the same architecture. Another architecture
    may need different kernels or a GPU, so it gets a new job.
    """

    def __init__(self, initial: str | None) -> None:
        self._wanted, self._changed = initial, trio.Event()
        self._sent: dict[str, Weights] = {}
        self._is_reloadable = False

    def request(self, model: str | None, state: ClusterState) -> bool:
        """Request `model`. Return False if the job has to be restarted to play it."""
        if model == self._wanted:
            return True
        current, new = (state.models.rows.get(each or "") for each in (self._wanted, model))
        if not self._is_reloadable or current is None or new is None:
            return False
        architecture = new.provenance.architecture
        if not architecture or architecture != current.provenance.architecture:
            return False
        self._wanted = model
        self._changed.set()
        return True

    async def wait_for_request(self) -> str:
        """Return the latest requested model once it has changed."""
        await self._changed.wait()
        self._changed = trio.Event()
        assert self._wanted is not None
        return self._wanted

    def record_sent(self, sha256: str, path: Path) -> Weights:
        """Return the message for a model that is about to be sent to the job."""
        self._sent[sha256] = Weights(sha256, str(path))
        return self._sent[sha256]

    def confirm(self, job: JobSpec, sha256: str) -> SelfplayJob:
        """Return the job's spec with the model that it has loaded. Raise JobError if unexpected."""
        assert isinstance(job, SelfplayJob)
        self._is_reloadable = True
        if job.weights is not None and job.weights.sha256 == sha256:
            return job
        if sha256 not in self._sent:
            raise JobError(f"job loaded model {sha256[:12]}, which was not requested")
        return replace(job, weights=self._sent[sha256])
