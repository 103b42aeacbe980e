"""Apply commands that choose the champion and the self-play model."""

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.node.state import commands as c
from ringrift.node.state.apply_panels import (
    end_abandonments,
    keep_tallies,
    remove_obsolete_tests,
    validate_certificate,
)
from ringrift.node.state.files import FORMER_CHAMPIONS
from ringrift.node.state.formats import LEARNING_CONTROLS, SAFE_OPERATIONS, SMALL_GAINS, TITLES
from ringrift.node.state.messages import Message
from ringrift.node.state.models import Model, Verdict
from ringrift.node.state.results import Done, Effect, Refused
from ringrift.node.state.tables import LogPosition, Tables, validate_model, validate_usable_model
from ringrift.node.state.titles import CHAMPION, CPU_CHAMPION, Title, get_title, set_title
from ringrift.node.state.work import EvaluationWork, Item, SelfplayWork, TrainingWork, TransferWork
from ringrift.wire.actions import TitleName
from ringrift.wire.events import (
    AnyEvent,
    CandidateSkipped,
    ChampionLost,
    ChampionRolledBack,
    CpuChampionChanged,
    GeneratorChanged,
    ModelPromoted,
    PromotionConsensusApproved,
    PromotionRejected,
)

_HISTORY_SINCE: dict[TitleName, int] = {CHAMPION: SAFE_OPERATIONS, CPU_CHAMPION: TITLES}


def set_generator(tables: Tables, command: c.SetGenerator, position: LogPosition) -> Effect:
    refused = validate_usable_model(tables, command.config, command.model)
    if refused is None and command.cpu_model is not UNSET:
        refused = validate_usable_model(tables, command.config, command.cpu_model)
    if refused is not None:
        return Effect(refused)
    row = tables.configs.rows[command.config]
    if row.cpu_generator != command.cpu_model:
        row = tables.configs.rows[command.config] = replace(row, cpu_generator=command.cpu_model)
    if row.generator == command.model:
        return Effect(
            Done.of("selfplay_model_unchanged", config=command.config, model=command.model[:12])
        )
    tables.configs.rows[command.config] = replace(row, generator=command.model)
    event = GeneratorChanged(config=command.config, model=command.model, reason=command.reason)
    return Effect(
        Done.of("selfplay_model_changed", config=command.config, model=command.model[:12]), (event,)
    )


def set_cpu_champion(tables: Tables, command: c.SetCpuChampion, position: LogPosition) -> Effect:
    config, model = command.config, command.model
    row = tables.configs.rows.get(config)
    if row is None:
        return Effect(Refused.of("unknown_config", config=config))
    if (row.cpu_champion or None) != command.previous:
        return Effect(Refused.of("cpu_champion_outdated", config=config))
    if model is not None and (refused := validate_usable_model(tables, config, model)):
        return Effect(refused)
    if model is not None and (verdict := command.verdict):
        if refused := validate_certificate(tables, model, verdict):
            return Effect(refused)
        end_abandonments(tables, config)
    return _change_cpu_champion(tables, config, model, command.reason, position)


def _change_cpu_champion(
    tables: Tables, config: str, model: str | None, reason: str, position: LogPosition
) -> Effect:
    _replace_holder(tables, config, CPU_CHAMPION, model)
    cancelled = remove_obsolete_tests(tables, config, position)
    done = Done.of("cpu_champion_changed", config=config)
    if model is None:
        return Effect(done, cancelled)
    event = CpuChampionChanged(config=config, model=model, reason=reason)
    return Effect(done, (event, *cancelled))


def promote(tables: Tables, command: c.Promote, position: LogPosition) -> Effect:
    refused = _validate_candidate(tables, command.config, command.model)
    if refused is not None:
        return Effect(refused)
    row = tables.configs.rows[command.config]
    verdict = command.verdict
    if verdict.decision != "promoted" or verdict.against != row.champion:
        return Effect(Refused.of("verdict_outdated", model=command.model[:12]))
    if (refused := validate_certificate(tables, command.model, verdict)) is not None:
        return Effect(refused)
    model = tables.models.set_verdict(command.model, verdict)
    keep_tallies(tables, command.model, verdict, position)
    _replace_holder(tables, command.config, CHAMPION, command.model)
    cancelled = remove_obsolete_tests(tables, command.config, position)
    restarts = _needs_lineage_restart(tables, model)
    restarted = _restart_lineage(tables, model, position) if restarts else ()
    event = ModelPromoted(config=command.config, model=command.model, reason=str(verdict.reason))
    return Effect(
        Done.of("model_promoted", model=command.model[:12], config=command.config),
        (*_list_approval_events(verdict), event, *restarted, *cancelled),
    )


def _list_approval_events(verdict: Verdict) -> list[AnyEvent]:
    if (certificate := verdict.certificate) is None:
        return []
    terms = certificate.evidence.terms
    return [
        PromotionConsensusApproved(
            config=terms.config,
            model=terms.candidate,
            approvals=len({vote.member for vote in certificate.votes if vote.approve}),
            members=len(terms.members),
        )
    ]


def _needs_lineage_restart(tables: Tables, champion: Model) -> bool:
    """Whether training would otherwise continue from models unrelated to an imported champion."""
    state_format = tables.parameters.current.format
    if champion.imported is UNSET or state_format < SAFE_OPERATIONS:
        return False
    # A configuration's first model is trained further while it is being evaluated.
    is_parent = any(
        model.parent == champion.sha256 and not model.rolled_back
        for model in tables.models.newest_first(champion.config)
    )
    return state_format < LEARNING_CONTROLS or not is_parent


def reject(tables: Tables, command: c.Reject, position: LogPosition) -> Effect:
    refused = _validate_candidate(tables, command.config, command.model)
    if refused is not None:
        return Effect(refused)
    if command.verdict.decision == "promoted":
        return Effect(Refused.of("verdict_not_a_rejection", model=command.model[:12]))
    tables.models.set_verdict(command.model, command.verdict)
    keep_tallies(tables, command.model, command.verdict, position)
    is_skipped = (
        command.verdict.decision == "undecided"
        and not command.verdict.checks
        and tables.parameters.current.format >= SMALL_GAINS
    )
    event_type = CandidateSkipped if is_skipped else PromotionRejected
    event = event_type(
        config=command.config, model=command.model, reason=str(command.verdict.reason)
    )
    return Effect(
        Done.of("verdict_recorded", model=command.model[:12], decision=command.verdict.decision),
        (event, *remove_obsolete_tests(tables, command.config, position)),
    )


def set_champion(tables: Tables, command: c.SetChampion, position: LogPosition) -> Effect:
    config, model, reason = command.config, command.model, command.reason
    row = tables.configs.rows.get(config)
    if row is None:
        return Effect(Refused.of("unknown_config", config=config))
    refused = None if model is None else validate_model(tables, config, model)
    if refused is not None:
        return Effect(refused)
    if command.title:
        if model is not None and tables.models.rows[model].rolled_back:
            tables.models.set_verdict(model, Verdict("undecided", row.champion, (), reason))
        return _change_cpu_champion(tables, config, model, reason, position)
    if row.champion == model:
        if model is not None and command.restart_lineage:
            restarted = _restart_lineage(tables, tables.models.rows[model], position)
            return Effect(Done.of("lineage_restarted", config=config, model=model[:12]), restarted)
        return Effect(Done.of("champion_unchanged", config=config))
    _replace_holder(tables, config, CHAMPION, model)
    if model is None:
        return Effect(
            Done.of("champion_cleared", config=config),
            (
                ChampionLost(config=config, reason=reason),
                *remove_obsolete_tests(tables, config, position),
            ),
        )
    champion = tables.models.rows[model]
    if champion.verdict is None or champion.rolled_back:
        verdict = Verdict(decision="promoted", against=row.champion, checks=(), reason=reason)
        tables.models.set_verdict(model, verdict)
    event = ModelPromoted(config=config, model=model, reason=reason)
    restarted = _restart_lineage(tables, champion, position) if command.restart_lineage else ()
    events = (event, *restarted, *remove_obsolete_tests(tables, config, position))
    return Effect(Done.of("model_promoted", model=model[:12], config=config), events)


def roll_back(tables: Tables, command: c.RollBack, position: LogPosition) -> Effect:
    config, champion = command.config, command.champion
    row = tables.configs.rows.get(config)
    name = command.title or CHAMPION
    if row is None or get_title(tables.configs, config, name).holder != champion:
        return Effect(Refused.of("champion_replaced", model=champion[:12], config=config))
    previous = tables.models.champion_before(row)
    if name == CPU_CHAMPION:
        if refused := validate_usable_model(tables, config, command.restored or ""):
            return Effect(refused)
        previous = tables.models.rows[command.restored or ""]
    restored = None if previous is None else previous.sha256
    stored = tables.parameters.store(
        Message.of("rollback_reason", model=champion[:12], reason=command.reason)
    )
    stored, reason = c.truncate_reason(stored) if isinstance(stored, str) else stored, str(stored)
    rejected = _find_models_to_reject(tables, tables.models.rows[champion], previous)
    if name == CPU_CHAMPION:
        rejected -= {row.champion}
        # A later rollback of the champion must not restore a model that this one rejects.
        other = _without_former(get_title(tables.configs, config, CHAMPION), rejected)
        set_title(tables.configs, config, CHAMPION, other)
    title = _without_former(get_title(tables.configs, config, name), rejected)
    former = list(title.former)
    while former and former.pop() != restored:
        pass
    rolled_back = (*title.rolled_back, champion)[-FORMER_CHAMPIONS:]
    set_title(tables.configs, config, name, Title(restored, tuple(former), rolled_back))
    verdict = Verdict("rejected", restored, (), stored, rolled_back=True)
    events: list[AnyEvent] = [
        ChampionRolledBack(config=config, model=champion, rejected=len(rejected)),
        *withdraw_models(tables, config, rejected, verdict, position),
    ]
    details = {"model": champion[:12], "rejected": len(rejected), "config": config}
    if previous is None:
        done = Done.of("first_promotion_rolled_back", **details)
        events.append(ChampionLost(config=config, reason=reason))
    elif name == CPU_CHAMPION:
        done = Done.of("cpu_champion_rolled_back", restored=previous.sha256[:12], **details)
        events.append(CpuChampionChanged(config=config, model=previous.sha256, reason=reason))
    else:
        done = Done.of("rolled_back", restored=previous.sha256[:12], **details)
        events.append(ModelPromoted(config=config, model=previous.sha256, reason=reason))
        events += _restart_lineage(tables, previous, position)
    return Effect(done, tuple(events))


def withdraw_models(
    tables: Tables, config: str, rejected: set[str], verdict: Verdict, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Give models a rolled-back verdict, and stop all work that uses them."""
    for sha256 in sorted(rejected):
        tables.models.set_verdict(sha256, verdict)
    row = tables.configs.rows[config]
    tables.configs.rows[config] = replace(
        row,
        generator=None if row.generator in rejected else row.generator,
        cpu_generator=UNSET if row.cpu_generator in rejected else row.cpu_generator,
        cpu_champion=UNSET if row.cpu_champion in rejected else row.cpu_champion,
        training_reset=position.index,
    )
    live = (*tables.work.pending(), *tables.work.claimed())
    dependent = (item for item in live if _uses_any_model(item, rejected))
    cancelled = tables.work.cancel_all(dependent, position.at_ms)
    return (*cancelled, *remove_obsolete_tests(tables, config, position))


def _find_models_to_reject(tables: Tables, champion: Model, previous: Model | None) -> set[str]:
    """Return the champion and its descendants, except the lineage of the restored champion."""
    restored_generation = 0 if previous is None else previous.generation
    rejected = {champion.sha256}
    for model in tables.models.for_config(champion.config):
        if model.parent in rejected and model.generation > restored_generation:
            rejected.add(model.sha256)
    # When a former champion was promoted a second time, its first promotion remains valid.
    if previous is not None and champion.generation < restored_generation and champion.promoted:
        assert champion.verdict is not None
        if champion.verdict.against != previous.sha256:
            rejected.remove(champion.sha256)
    return rejected


def _uses_any_model(item: Item, models: set[str]) -> bool:
    """Return whether an unfinished work item depends on any of `models`."""
    match item.payload:
        case SelfplayWork(weights=weights):
            # A pending item gets the current self-play model when it is claimed.
            return item.state == "claimed" and weights in models
        case TrainingWork(parent=parent):
            return parent in models
        case TransferWork(source=source):
            return source in models
        case EvaluationWork(candidate=candidate, opponent=opponent):
            return candidate in models or opponent in models


def _without_former(title: Title, models: set[str]) -> Title:
    return title._replace(former=tuple(it for it in title.former if it not in models))


def _replace_holder(tables: Tables, config: str, name: TitleName, model: str | None) -> None:
    """Set a title's holder, and remember the previous holder for a rollback."""
    holder, former, rolled_back = get_title(tables.configs, config, name)
    if holder is not None and tables.parameters.current.format >= _HISTORY_SINCE[name]:
        former = (*former, holder)
    if name == CPU_CHAMPION and model is None:
        former = ()  # The champion holds this title again, and its history is the newer one.
    set_title(tables.configs, config, name, Title(model, former, rolled_back))


def _restart_lineage(
    tables: Tables, champion: Model, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Make the champion the self-play model and the parent of the next training job."""
    config, sha256 = champion.config, champion.sha256
    row = tables.configs.rows[config]
    tables.configs.rows[config] = replace(
        row, generator=sha256, superseded_through=row.generation, training_reset=position.index
    )
    outdated = (
        item for item in tables.work.live(config, "training") if not _uses_any_model(item, {sha256})
    )
    cancelled = tables.work.cancel_all(outdated, position.at_ms)
    if row.generator == sha256:
        return cancelled
    return (GeneratorChanged(config=config, model=sha256, reason="it is the champion"), *cancelled)


def _validate_candidate(tables: Tables, config: str, sha256: str) -> Refused | None:
    refused = validate_model(tables, config, sha256)
    if refused is not None:
        return refused
    if tables.models.rows[sha256].verdict is not None:
        return Refused.of("verdict_exists", model=sha256[:12])
    return None
