"""Apply commands that endorse a verdict's evidence, or move it out of the state."""

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.evidence_files import encode_evidence_file, hash_evidence_file
from ringrift.cluster.state.files import find_models_in_use
from ringrift.cluster.state.models import EvidenceFile
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables


def endorse_promotion(tables: Tables, command: c.EndorsePromotion, position: LogPosition) -> Effect:
    """Store an endorsement unverified: only voters propose one, and its readers verify it."""
    model = tables.models.rows.get(command.model)
    if model is None or model.verdict is None or model.verdict.certificate is None:
        return Effect(Refused.of("no_certificate", model=command.model[:12]))
    tables.models.set_verdict(model.sha256, replace(model.verdict, endorsement=command.endorsement))
    return Effect(Done.of("promotion_endorsed", model=command.model[:12]))


def register_evidence_file(
    tables: Tables, command: c.RegisterEvidenceFile, position: LogPosition
) -> Effect:
    models = tables.models
    content = encode_evidence_file(models, command.models)
    rows = [models.rows.get(sha256) for sha256 in command.models]
    has_details = all(row and row.verdict and row.verdict.has_details for row in rows)
    if not has_details or hash_evidence_file(content) != command.file:
        return Effect(Refused.of("evidence_file_outdated", file=command.file[:12]))
    if (pending := models.find_pending_evidence_file()) is not None:
        del models.evidence_files[pending.sha256]
    models.evidence_files[command.file] = EvidenceFile(
        command.file, len(content), (command.node,), command.models
    )
    return Effect(Done.of("evidence_file_registered", file=command.file[:12]))


def compact_models(tables: Tables, command: c.CompactModels, position: LogPosition) -> Effect:
    models = tables.models
    file = models.find_pending_evidence_file()
    if file is None or file.sha256 != command.file:
        return Effect(Refused.of("evidence_file_outdated", file=command.file[:12]))
    if hash_evidence_file(encode_evidence_file(models, file.pending)) != file.sha256:
        # A verdict changed while the file was being replicated, so a new file must be written.
        del models.evidence_files[file.sha256]
        return Effect(Done.of("models_compacted", count=0))
    in_use = {model.sha256 for model in find_models_in_use(tables)[0]}
    # Downloads try every node that accepts connections, but must know which others to ask.
    behind_nat = {row.id for row in tables.members.nodes() if not row.reach.inbound}
    for sha256 in file.pending:
        model = models.rows[sha256]
        assert model.verdict is not None
        model = replace(model, verdict=model.verdict.without_details(file.sha256))
        if sha256 not in in_use:
            copies = tuple(node for node in model.holders if node in behind_nat)
            model = replace(model, copies=copies, state_copies=())
        models.rows[sha256] = model
    models.evidence_files[file.sha256] = replace(file, pending=())
    models.remove_unused_evidence_files()
    return Effect(Done.of("models_compacted", count=len(file.pending)))
