"""Create the first network of an architecture, from a trained model wherever there is one."""

from pathlib import Path
from typing import NamedTuple

from ringrift.engine.config import Config
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.network import Network, architecture_for, initial_network
from ringrift.train.network.weights import load_weights
from ringrift.train.training.growth import copy_weights, make_room
from ringrift.train.training.value_targets import inherit_training_steps
from ringrift.wire.job import TrainingJob


class NewNetwork(NamedTuple):
    """A network, and the model that it must imitate because it could not copy the weights."""

    network: Network
    teacher: Network | None


def create_network(job: TrainingJob, config: Config) -> NewNetwork:
    """Create the network of a job that has no parent.

    Raises:
        WeightsError: The job's teacher is invalid.
    """
    teacher = None
    version = job.lookahead_version
    if job.teacher is not None:
        teacher = load_weights(Path(job.teacher.path), config, job.teacher.sha256)[1]
        teacher = upgrade_lookahead(teacher, version).eval()
        version = max(version, teacher.architecture.lookahead_version)
    options: dict[str, int] = dict.fromkeys(job.heads, True)
    # A network can derive its scalar inputs only from lookahead features.
    options |= {"outlook": True} if job.lookahead else {"scalars": 0}
    if architecture_for(config, job.preset, **options).outlook:
        options["lookahead_version"] = version
    architecture = architecture_for(config, job.preset, **options)
    sizes = None if teacher is None else make_room(teacher.architecture, architecture)
    network = initial_network(config, int(job.run_id, 16), job.preset, **options, **sizes or {})
    if teacher is None:
        return NewNetwork(network, None)
    if sizes is None:
        inherit_training_steps(teacher, network)
        return NewNetwork(network, teacher)
    copy_weights(teacher, network)
    return NewNetwork(network, None)
