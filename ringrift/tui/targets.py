"""What an action is about: what was named after it, or else what is selected. Pure.

A sentence instead of a `Subject` says why there is none.
"""

from collections.abc import Callable

import msgspec

from ringrift.tui import settings, text
from ringrift.tui.actions import Action, Subject, Target
from ringrift.tui.causes import touched
from ringrift.tui.cluster import names, warnings
from ringrift.tui.health import key_of
from ringrift.tui.learning import loops
from ringrift.tui.seen import Seen
from ringrift.wire.actions import AddEvaluation
from ringrift.wire.views import ModelView, SettingView

Cursor = Callable[[str], str | None]
"""The key of the line under the cursor of a list."""
GONE = "what was selected is gone"
_NOUNS: dict[Target, str] = {
    "measured": "network",
    "champion": "config",
    "changed": "setting",
    "circuit": "node",
    "loop": "loop of feedback",
}
_WHERE: dict[Target, str] = {
    "network": "; key 2 lists them",
    "measured": "; key 2 lists them",
    "setting": "; key 5 lists them",
    "changed": "; key 5 lists them",
    "loop": "; key 7 lists them",
}


def named(seen: Seen, action: Action, name: str) -> Subject | str:
    """What is meant by a name that was typed after an action."""
    noun = _NOUNS.get(action.target, action.target)
    if action.target == "setting":  # the new value may follow at once: pipeline.batch_size=128
        name, _, value = (part.strip() for part in name.partition("="))
    else:
        value = ""
    keys = _keys(seen, action.target, name)
    if len(keys) > 1:
        return f"several are called {name!r}; type an id: {', '.join(keys)}"
    if not keys:
        return _untold(seen, action) or f"there is no {noun} {name!r}"
    return _about(seen, action, keys[0], value)


def selected(
    seen: Seen, action: Action, screen: str, cursor: Cursor, focused: str | None
) -> Subject | str:
    """What is meant on a screen where the list `focused` has the focus."""
    if action.target == "circuits":
        return _everywhere(seen)
    key = _selected(seen, action.target, screen, cursor, focused)
    if key is None:
        if action.target == "problem" and seen.status is not None:
            return "nothing is wrong"
        noun = _NOUNS.get(action.target, action.target)
        where = _WHERE.get(action.target, "")
        return _untold(seen, action) or f"select a {noun} first{where}"
    one = cursor("circuits") if action.target == "circuit" and screen == "health" else None
    return _about(seen, action, key, one or "")


def _untold(seen: Seen, action: Action) -> str:
    """Why nothing is known of settings, where that is what is asked for."""
    return seen.no_settings if action.target in ("setting", "changed") else ""


def _keys(seen: Seen, target: Target, name: str) -> list[str]:
    """The keys of all that a typed name may mean."""
    status = seen.status
    if target in ("setting", "changed"):
        return [each.name for each in _settings(seen) if each.name == name.lower()]
    if target in ("network", "measured"):  # as `ringrift promote` takes it, or by its hash alone
        *config, digits = name.lower().split()
        return [
            model.sha256
            for model in _models(seen)
            if model.sha256.startswith(digits) and config in ([], [model.config])
        ]
    if status is None:
        return []
    if target == "loop":
        return [loop.name for loop in loops(status.feedback or ()) if loop.name == name.lower()]
    if target in ("config", "champion"):
        return [config.name for config in status.configs if config.name == name.lower()]
    if target == "work":
        return [str(work.id) for work in status.work if str(work.id) == name.removeprefix("#")]
    given = {member.id: member.name for member in status.members} if target == "member" else {}
    if target in ("node", "voter", "circuit"):
        given = {node.id: node.name for node in status.nodes if target != "voter" or node.votes}
    shown = names(status)
    return [key for key, own in given.items() if name in (key, own, shown[key])]


def _selected(
    seen: Seen, target: Target, screen: str, cursor: Cursor, focused: str | None
) -> str | None:
    status = seen.status
    if status is None:
        return None
    if target == "problem":
        if seen.followed is not None:
            return key_of(seen.followed)
        shown = {"health": "causes", "overview": "problems"}.get(screen)
        worst = next((key_of(problem) for problem in status.problems or ()), None)
        return (shown and cursor(shown)) or worst
    if target in ("setting", "changed"):
        return cursor("options") if screen == "settings" else None
    if target == "loop":
        return cursor("feedback") if screen == "learning" else None
    if target in ("network", "measured"):
        return cursor("networks") if screen == "models" else None
    if target in ("config", "champion"):
        if screen == "models":
            return seen.config or None
        return cursor("ages" if screen == "learning" else "configs")
    if target == "work":
        return cursor("work")
    listing = "roster" if screen == "members" else "nodes"
    key = cursor(listing)
    if target == "voter":
        # Not by a cursor that only rests in its list: who leads is the whole cluster's affair.
        heir = focused == listing and key in status.voters and key != status.leader_id
        return key if heir else ""
    if target == "circuit" and screen == "health":
        return status.node_id  # it shows those of the node that is asked
    return status.node_id if key is None and target in ("node", "circuit") else key


def _about(seen: Seen, action: Action, key: str, value: str = "") -> Subject | str:
    """All there is to know before an action on what has this key."""
    match action.target:
        case "network":
            model = next((m for m in _models(seen) if m.sha256 == key), None)
            return GONE if model is None else _promoted(seen, model)
        case "measured":
            return _measuring(seen, key)
        case "champion":
            return _rolled_back(seen, key)
        case "setting":
            return Subject(key, key, value)
        case "problem":
            return _mending(seen, key)
        case "changed":
            setting = next((each for each in _settings(seen) if each.name == key), None)
            if setting is None:
                return GONE
            if setting.before is None or setting.undo_value is None:
                return settings.NO_BEFORE.format(key)
            now, then = settings.plain(setting.value), settings.plain(setting.before)
            note = f"The cluster will use {then} again instead of {now}."
            if setting.was_unset:
                note += " That is the profile's value."
            return Subject(key, key, setting.undo_value, note)
        case "loop":
            told = () if seen.status is None else seen.status.feedback or ()
            on = any(view.on for view in told if view.name == key)
            return Subject(key, f"{key} {'off' if on else 'on'}", "false" if on else "true")
        case "voter" if not key:
            return Subject("", "any voter that can")
        case _:
            name = key if seen.status is None else names(seen.status).get(key, key)
            if action.target == "circuit":
                name = f"{f'the circuit {value}' if value else 'all circuits'} of {name}"
            lost = warnings(seen.status, key) if seen.status and action.typed else ()
            return Subject(key, name, value, " ".join(lost))


def _everywhere(seen: Seen) -> Subject | str:
    """The circuits of all nodes; which are open, each node knows of its own only."""
    status = seen.status
    if status is None or not status.nodes:
        return "no node is known yet"
    first, *others = (node.id for node in status.nodes)
    here = names(status).get(status.node_id, status.name)
    rest = sum(circuit.state != "closed" for circuit in status.circuits or ())
    note = f"{rest} {'is' if rest == 1 else 'are'} open on {here}"
    note += ", how many on the others is not known here" if others else ""
    whose = f"all {len(status.nodes)} nodes" if others else here
    note += "; nothing that runs is ended."
    return Subject(first, f"the circuits of {whose}", note=note, also=tuple(others))


def _mending(seen: Seen, key: str) -> Subject | str:
    """What mends a problem, where an action does."""
    status = seen.status
    known = () if status is None else status.problems or ()
    problem = next((each for each in known if key_of(each) == key), None)
    if status is None or problem is None:
        return GONE
    if problem.remedy is None:
        return f"no key mends it: {problem.cure}"
    remedy = msgspec.json.encode(problem.remedy).decode()
    note = f"{problem.what}, because {problem.because}. {touched(status, problem.remedy)}"
    return Subject(key, problem.cure, remedy, note.rstrip())


def _measuring(seen: Seen, network: str) -> Subject | str:
    """The match that measures a network again: with the champion, or else the newest that was
    decided on, as two networks meet only once."""
    model = next((each for each in _models(seen) if each.sha256 == network), None)
    if model is None:
        return GONE
    name = _called(seen, network)
    if model.verdict is None:
        return f"{name} is being measured already"
    met = {match.opponent for match in model.matches} | {network}
    others = [
        other
        for other in _models(seen)
        if other.config == model.config
        and other.verdict is not None
        and other.sha256 not in met
        and all(match.opponent != network for match in other.matches)
    ]
    if not others:
        return f"{name} has met all others; `ringrift work add` takes any opponent"
    other = max(others, key=lambda each: (each.status == "champion", each.generation))
    match = AddEvaluation(config=model.config, opponent=other.sha256, model=network)
    note = f"It meets {_called(seen, other.sha256)}; nothing that runs is ended."
    return Subject(network, name, msgspec.json.encode(match).decode(), note)


def _promoted(seen: Seen, model: ModelView) -> Subject | str:
    """What it means to make a network champion."""
    config, name = model.config, _called(seen, model.sha256)
    now, _ = _champions(seen, config)
    if now == model.sha256:
        return f"{name} is champion of {config} already"
    note = f"{config} has no champion now."
    if now is not None:
        note = f"It replaces {_called(seen, now)} in {config}."
    return Subject(config, name, model.sha256, f"{note} Self-play and training continue from it.")


def _rolled_back(seen: Seen, config: str) -> Subject | str:
    """Describe the effect of rolling back the latest promotion of a game configuration."""
    current, previous = _champions(seen, config)
    if current is None:
        return f"{config} has no champion to roll back"
    note = f"This rejects {_called(seen, current)} and every model trained from it. "
    if previous is None:
        note += "There is no earlier champion to restore."
    else:
        note += (
            f"{_called(seen, previous).capitalize()} becomes champion again, and self-play and "
            "training continue from it."
        )
    return Subject(config, config, note=note)


def _called(seen: Seen, network: str) -> str:
    known = (model.generation for model in _models(seen) if model.sha256 == network)
    generation = next(known, None)
    short = text.player(network)
    return short if generation is None else f"generation {generation} ({short})"


def _champions(seen: Seen, config: str) -> tuple[str | None, str | None]:
    """The champion of a configuration and the one before, where they are known."""
    configs = () if seen.status is None else seen.status.configs
    found = ((each.champion, each.champion_before) for each in configs if each.name == config)
    return next(found, (None, None))


def _models(seen: Seen) -> tuple[ModelView, ...]:
    return () if seen.models is None else seen.models.models


def _settings(seen: Seen) -> tuple[SettingView, ...]:
    return () if seen.settings is None else seen.settings.settings
