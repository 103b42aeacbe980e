"""Apply commands that choose the champion and the self-play model."""

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_panels import (
    end_abandonments,
    keep_tallies,
    remove_obsolete_tests,
    validate_certificate,
)
from ringrift.cluster.state.formats import LEARNING_CONTROLS, SAFE_OPERATIONS, SMALL_GAINS
from ringrift.cluster.state.messages import Message, Text
from ringrift.cluster.state.models import Model, Verdict
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables, validate_model, validate_usable_model
from ringrift.cluster.state.titles import (
    CHAMPION,
    CPU_CHAMPION,
    Titles,
    get_title,
    get_titles,
    needs_gpu,
    plan_rollback,
    replace_holder,
    set_title,
    stores_titles,
    withdraw_holders,
)
from ringrift.cluster.state.work import (
    EvaluationWork,
    Item,
    SelfplayWork,
    TrainingWork,
    TransferWork,
)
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


def start_test(tables: Tables, command: c.StartTest, position: LogPosition) -> Effect:
    model = command.model
    if (refused := _validate_candidate(tables, command.config, model)) is not None:
        return Effect(refused)
    if get_title(tables.configs, command.config, command.title).holder != command.holder:
        return Effect(Refused.of("verdict_outdated", model=model[:12]))
    tests = tables.models.title_tests
    tests[model] = {**tests.get(model, {}), command.title: command.holder}
    return Effect(Done.of("test_started", model=model[:12], title=command.title))


def set_cpu_champion(tables: Tables, command: c.SetCpuChampion, position: LogPosition) -> Effect:
    config, model = command.config, command.model
    if config not in tables.configs.rows:
        return Effect(Refused.of("unknown_config", config=config))
    title = get_title(tables.configs, config, CPU_CHAMPION)
    if title.holder != command.previous:
        return Effect(Refused.of("cpu_champion_outdated", config=config))
    if model is not None and (refused := validate_usable_model(tables, config, model)):
        return Effect(refused)
    is_untested = False
    if model is not None and (verdict := command.verdict):
        if refused := validate_certificate(tables, model, verdict):
            return Effect(refused)
        if verdict.evidence or not stores_titles(tables):
            end_abandonments(tables, config)
    elif model is not None and stores_titles(tables):
        has_won = model in title.former or tables.models.rows[model].promoted
        is_untested = model in title.untested or not has_won
    replace_holder(tables, config, CPU_CHAMPION, model, is_untested=is_untested)
    return _report_cpu_champion(tables, config, model, command.reason, position)


def _report_cpu_champion(
    tables: Tables, config: str, model: str | None, reason: str, position: LogPosition
) -> Effect:
    cancelled = remove_obsolete_tests(tables, config, position)
    done = Done.of("cpu_champion_changed", config=config)
    if model is None:
        return Effect(done, cancelled)
    event = CpuChampionChanged(config=config, model=model, reason=reason)
    return Effect(done, (event, *cancelled))


def _replace_champion(
    tables: Tables, config: str, model: str | None, *, takes_cpu_title: bool = False
) -> None:
    """Set the champion. One that needs no GPU, or none at all, also replaces the CPU champion."""
    replace_holder(tables, config, CHAMPION, model)
    is_small = model is None or not needs_gpu(tables, tables.models.rows[model])
    if stores_titles(tables) and (is_small or takes_cpu_title):
        replace_holder(tables, config, CPU_CHAMPION, model)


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
    tests = tables.models.title_tests.get(command.model, {})
    holder = get_title(tables.configs, command.config, CPU_CHAMPION).holder
    has_beaten_both = holder is not None and tests.get(CPU_CHAMPION) == holder == row.champion
    _replace_champion(tables, command.config, command.model, takes_cpu_title=has_beaten_both)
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
    champion = tables.models.rows.get(row.champion or "")
    is_shared = stores_titles(tables) and (champion is None or not needs_gpu(tables, champion))
    if command.title and not is_shared:
        if model is not None and tables.models.rows[model].rolled_back:
            tables.models.set_verdict(model, Verdict("undecided", row.champion, (), reason))
        replace_holder(tables, config, CPU_CHAMPION, model)
        return _report_cpu_champion(tables, config, model, reason, position)
    if row.champion == model:
        if model is not None and command.restart_lineage:
            restarted = _restart_lineage(tables, tables.models.rows[model], position)
            return Effect(Done.of("lineage_restarted", config=config, model=model[:12]), restarted)
        return Effect(Done.of("champion_unchanged", config=config))
    _replace_champion(tables, config, model, takes_cpu_title=bool(command.title))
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
    stored = tables.parameters.store(
        Message.of("rollback_reason", model=champion[:12], reason=command.reason)
    )
    stored = c.truncate_reason(stored) if isinstance(stored, str) else stored
    rejected, titles = plan_rollback(tables, tables.models.rows[champion], name, previous)
    moved = _store_titles(tables, config, titles, stored)
    restored = titles[name].holder
    verdict = Verdict("rejected", restored, (), stored, rolled_back=True)
    events: list[AnyEvent] = [
        ChampionRolledBack(config=config, model=champion, rejected=len(rejected)),
        *withdraw_models(tables, config, rejected, verdict, position),
    ]
    details = {"model": champion[:12], "rejected": len(rejected), "config": config}
    if restored is None:
        done = Done.of("first_promotion_rolled_back", **details)
    elif name == CPU_CHAMPION:
        done = Done.of("cpu_champion_rolled_back", restored=restored[:12], **details)
    else:
        done = Done.of("rolled_back", restored=restored[:12], **details)
        moved += _restart_lineage(tables, tables.models.rows[restored], position)
    return Effect(done, (*events, *moved))


def _store_titles(tables: Tables, config: str, titles: Titles, stored: Text) -> list[AnyEvent]:
    """Store the titles that remain after a rollback or withdrawal, and report their new holders."""
    reason = str(stored)
    before = get_titles(tables.configs, config)
    for name, title in titles.items():
        set_title(tables, config, name, title)
    champion = titles[CHAMPION].holder
    served = titles[CPU_CHAMPION].holder
    events: list[AnyEvent] = []
    if champion != before[CHAMPION].holder:
        if champion is None:
            return [ChampionLost(config=config, reason=reason)]
        events.append(ModelPromoted(config=config, model=champion, reason=reason))
        # A CPU champion that takes this title may have been waiting for its test.
        if stores_titles(tables) and tables.models.rows[champion].verdict is None:
            tables.models.set_verdict(champion, Verdict("promoted", None, (), stored))
        if served == champion:
            return events
    if served is not None and served != before[CPU_CHAMPION].holder:
        events.append(CpuChampionChanged(config=config, model=served, reason=reason))
    return events


def withdraw_titles(
    tables: Tables, config: str, holders: set[str], reason: Text, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Return the titles of `holders` to their predecessors, without rejecting any model."""
    titles = withdraw_holders(tables, get_titles(tables.configs, config), holders)
    moved = _store_titles(tables, config, titles, reason)
    return (*moved, *remove_obsolete_tests(tables, config, position))


def withdraw_models(
    tables: Tables, config: str, rejected: set[str], verdict: Verdict, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Give models a rolled-back verdict, and stop all work that uses them."""
    for sha256 in sorted(rejected):
        tables.models.set_verdict(sha256, verdict)
    titles = get_titles(tables.configs, config)
    if stores_titles(tables):
        titles = withdraw_holders(tables, titles, rejected)
    elif titles[CPU_CHAMPION].holder in rejected:
        titles[CPU_CHAMPION] = titles[CPU_CHAMPION]._replace(holder=None)
    moved = _store_titles(tables, config, titles, verdict.reason)
    row = tables.configs.rows[config]
    tables.configs.rows[config] = replace(
        row,
        generator=None if row.generator in rejected else row.generator,
        cpu_generator=UNSET if row.cpu_generator in rejected else row.cpu_generator,
        training_reset=position.index,
    )
    live = (*tables.work.pending(), *tables.work.claimed())
    dependent = (item for item in live if _uses_any_model(item, rejected))
    cancelled = tables.work.cancel_all(dependent, position.at_ms)
    return (*moved, *cancelled, *remove_obsolete_tests(tables, config, position))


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
