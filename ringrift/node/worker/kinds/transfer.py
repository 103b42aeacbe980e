"""Transfer: convert another configuration's model into a candidate."""

from collections.abc import Sequence

from ringrift.cluster.state.work import TransferOutcome, TransferWork
from ringrift.node.worker.kinds.base import BuildContext, OutputFile, ResultContext, WorkHandler
from ringrift.train.base.header import read_architecture
from ringrift.wire.job import TransferDone, TransferJob


class TransferHandler(WorkHandler[TransferWork, TransferJob, TransferDone]):
    """Transfer jobs, which rearrange weights and need no games."""

    result_type = TransferDone

    def list_inputs(self, work: TransferWork) -> Sequence[str | None]:
        return [work.source]

    def build_job(self, work: TransferWork, context: BuildContext) -> TransferJob:
        return TransferJob(
            config=context.config,
            run_id=context.run_id,
            source=context.resolve(work.source),
            source_config=work.source_config,
            out_dir=str(context.out_dir),
        )

    def build_outcome(
        self, job: TransferJob, result: TransferDone, context: ResultContext
    ) -> TransferOutcome:
        architecture = read_architecture(context.out_dir / f"{result.sha256}.safetensors")
        return TransferOutcome(result.sha256, result.bytes, architecture)

    def list_outputs(self, result: TransferDone) -> Sequence[OutputFile]:
        return [OutputFile(result.path, result.sha256, result.bytes)]
