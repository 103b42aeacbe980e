"""Run transfer jobs, which convert a model to another game configuration."""

from pathlib import Path

from ringrift.engine.config import Config
from ringrift.train.inference.conversion import TransferError, transfer_network
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.train.training.validation import check_model
from ringrift.wire.job import TransferDone, TransferJob

__all__ = ["TransferError", "run_transfer", "transfer_network"]


def run_transfer(job: TransferJob) -> TransferDone:
    """Convert the job's source model and write `<sha256>.safetensors` to `job.out_dir`.

    The file depends only on the source model and the target configuration.

    Raises:
        WeightsError: The source model is invalid.
        TransferError: The source model cannot be converted.
    """
    source, target = Config.parse(job.source_config), Config.parse(job.config)
    info, network = load_weights(Path(job.source.path), source, job.source.sha256)
    converted = transfer_network(network, source, target).eval()
    check_model(converted, target)
    metadata = WeightsInfo(
        config=target.name,
        architecture=converted.architecture,
        parent=job.source.sha256,
        run_id=info.run_id,
        budget=info.budget,
    )
    file = save_weights(Path(job.out_dir), converted, metadata)
    return TransferDone(path=str(file.path), sha256=file.sha256, bytes=file.bytes)
