"""Apply commands that choose the champion and the self-play model."""

from msgspec.structs import replace

from ringrift.node.state import commands as c
from ringrift.node.state.models import Verdict
from ringrift.node.state.results import Done, Effect, Refused
from ringrift.node.state.tables import LogPosition, Tables, no_model
from ringrift.wire.events import (
    ChampionLost,
    GeneratorChanged,
    ModelPromoted,
    PromotionRejected,
)


def set_generator(tables: Tables, command: c.SetGenerator, place: LogPosition) -> Effect:
    refused = no_model(tables, command.config, command.model)
    if refused is not None:
        return Effect(refused)
    row = tables.configs.rows[command.config]
    if row.generator == command.model:
        return Effect(Done(f"{command.config} uses {command.model[:12]} already"))
    tables.configs.rows[command.config] = replace(row, generator=command.model)
    event = GeneratorChanged(config=command.config, model=command.model, reason=command.reason)
    return Effect(Done(f"{command.config} now plays with {command.model[:12]}"), (event,))


def promote(tables: Tables, command: c.Promote, place: LogPosition) -> Effect:
    refused = _undecidable(tables, command.config, command.model)
    row = tables.configs.rows.get(command.config)
    if refused is not None or row is None:
        return Effect(refused or Refused(f"Config {command.config} is not in the cluster."))
    verdict = command.verdict
    if verdict.decision != "promoted" or verdict.against != row.champion:
        return Effect(
            Refused(f"The verdict on {command.model[:12]} is not against the champion of now.")
        )
    tables.models.decide(command.model, verdict)
    tables.configs.rows[command.config] = replace(row, champion=command.model)
    event = ModelPromoted(config=command.config, model=command.model, reason=verdict.reason)
    return Effect(Done(f"{command.model[:12]} is champion of {command.config}"), (event,))


def reject(tables: Tables, command: c.Reject, place: LogPosition) -> Effect:
    refused = _undecidable(tables, command.config, command.model)
    if refused is not None:
        return Effect(refused)
    if command.verdict.decision == "promoted":
        return Effect(Refused(f"The verdict on {command.model[:12]} promotes it."))
    tables.models.decide(command.model, command.verdict)
    event = PromotionRejected(
        config=command.config, model=command.model, reason=command.verdict.reason
    )
    return Effect(Done(f"{command.model[:12]} is {command.verdict.decision}"), (event,))


def set_champion(tables: Tables, command: c.SetChampion, place: LogPosition) -> Effect:
    config, model, reason = command.config, command.model, command.reason
    row = tables.configs.rows.get(config)
    if row is None:
        return Effect(Refused(f"Config {config} is not in the cluster."))
    refused = None if model is None else no_model(tables, config, model)
    if refused is not None:
        return Effect(refused)
    if row.champion == model:
        return Effect(Done(f"{config} has that champion already"))
    tables.configs.rows[config] = replace(row, champion=model)
    if model is None:
        return Effect(
            Done(f"{config} has no champion now"), (ChampionLost(config=config, reason=reason),)
        )
    if tables.models.rows[model].verdict is None:
        verdict = Verdict(decision="promoted", against=row.champion, checks=(), reason=reason)
        tables.models.decide(model, verdict)
    event = ModelPromoted(config=config, model=model, reason=reason)
    return Effect(Done(f"{model[:12]} is champion of {config}"), (event,))


def _undecidable(tables: Tables, config: str, sha256: str) -> Refused | None:
    refused = no_model(tables, config, sha256)
    if refused is not None:
        return refused
    if tables.models.rows[sha256].verdict is not None:
        return Refused(f"{sha256[:12]} is decided already.")
    return None
