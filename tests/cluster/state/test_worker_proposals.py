"""Whatever a non-voter may propose, the state can still be saved, displayed and controlled."""

import random
import typing
from functools import cache

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from msgspec import inspect
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.commands import CompleteWork
from ringrift.cluster.state.sessions import MAX_SESSIONS_PER_OWNER
from ringrift.node.net.access import authorize_proposal
from ringrift.sim.pipeline.limits import list_limit_variants
from tests.support.cluster.state.cluster import sha, training_outcome
from tests.support.cluster.state.consumers import consume
from tests.support.cluster.state.proposals import (
    TEMPLATES,
    WORKER,
    Path,
    Worker,
    generate_values,
    get_type_info,
    list_fields,
    set_field,
)

COMMANDS_PER_EXAMPLE = 20
GENERATE_ONLY = settings(phases=[Phase.generate], suppress_health_check=list(HealthCheck))
"""Shrinking an example of this size takes minutes, and its draws already name each field."""


def test_templates_cover_every_command_that_a_worker_may_propose() -> None:
    covered = {type(build(Worker())) for build in TEMPLATES.values()}
    state = Worker().state
    for kind in set(typing.get_args(c.Command)) - covered:
        # Authorization reads only these fields, and structs do not validate the others.
        names = {"by", "node", "owner"}
        command = kind(**{name: WORKER if name in names else 1 for name in kind.__struct_fields__})
        assert authorize_proposal(state, WORKER, 0, command) is not None, kind


@pytest.mark.extended
@pytest.mark.parametrize("name", [name for name in TEMPLATES if name != "vote"])
def test_unchanged_template_takes_effect(name: str) -> None:
    worker = Worker()
    assert worker.propose(TEMPLATES[name](worker))
    errors = (item.error for item in worker.state.work.rows.values())
    assert not any(getattr(error, "code", None) == "report_invalid" for error in errors)


@cache
def list_template_fields() -> list[tuple[str, Path, inspect.Type]]:
    commands = {name: build(Worker()) for name, build in TEMPLATES.items()}
    return [
        (name, path, kind)
        for name, command in commands.items()
        for path, kind in list_fields(command, get_type_info(type(command)))
    ]


def propose_generated_commands(data: st.DataObject) -> None:
    """Change fields of some commands, and propose each several times so that values add up."""
    worker = Worker()
    fields = list_template_fields()
    # Hypothesis favors the start of a list, but every field is equally likely to hide a bug.
    rng = random.Random(data.draw(st.integers(0, 2**32), label="seed"))
    for name, path, kind in rng.sample(fields, COMMANDS_PER_EXAMPLE):
        changes = [(path, kind)]
        if rng.random() < 0.3:
            changes.append(rng.choice([field[1:] for field in fields if field[0] == name]))
        values = [(at, data.draw(generate_values(of), label=f"{name}: {at}")) for at, of in changes]
        for _ in range(2):
            command = TEMPLATES[name](worker)
            for at, value in values:
                command = set_field(command, at, value)
            worker.propose(command)
    for _ in range(MAX_SESSIONS_PER_OWNER + 1):
        worker.propose(TEMPLATES["open session"](worker))
    owners = [session.owner for session in worker.state.sessions.rows.values()]
    assert owners.count(WORKER) <= MAX_SESSIONS_PER_OWNER
    consume(worker.ledger)


@pytest.mark.extended
@given(st.data())
@settings(GENERATE_ONLY, max_examples=40)
def test_generated_commands_break_nothing(data: st.DataObject) -> None:
    propose_generated_commands(data)


@pytest.mark.slow
@given(st.data())
@settings(GENERATE_ONLY, max_examples=1_000)
def test_many_generated_commands_break_nothing(data: st.DataObject) -> None:
    propose_generated_commands(data)


@pytest.mark.extended
@pytest.mark.parametrize("name", TEMPLATES)
def test_repeated_limit_values_break_nothing(name: str) -> None:
    build = TEMPLATES[name]
    for number, (description, _) in enumerate(list_limit_variants(build(Worker()))):
        worker = Worker()
        if not worker.propose(list_limit_variants(build(worker))[number][1]):
            continue
        for _, again in list_limit_variants(build(worker))[number : number + 1]:
            worker.propose(again)
        try:
            consume(worker.ledger)
        except Exception as error:
            error.add_note(description)
            raise


def test_padding_that_older_nodes_cannot_decode_is_refused():
    outcome = replace(training_outcome(sha(5)), architecture=None, loss_spikes=0, track=None)
    with pytest.raises(formats.CommandError):
        formats.require(CompleteWork(item=1, claim=1, outcome=outcome), formats.TARGET_ENTROPY - 1)
