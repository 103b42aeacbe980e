"""An operator, whose actions go through the production `ActionHandler` on any node."""

import json
from collections.abc import Callable
from typing import Final

import msgspec
import trio
from trio.testing import MockClock

from ringrift.base.clock import SystemClock
from ringrift.cluster.pipeline.evaluation.evidence import MODELS_PER_FILE
from ringrift.cluster.pipeline.training.retirement import MAX_KEPT_MODELS
from ringrift.cluster.state.commands import Command, CommandError
from ringrift.cluster.state.work import SelfplayWork
from ringrift.node.api.actions import ActionHandler
from ringrift.node.raft.replica import CommitResult
from ringrift.sim.pipeline.cluster import Cluster, Node
from ringrift.sim.pipeline.fleet import Fleet
from ringrift.sim.pipeline.jobs import DEFECT_ELO, HEURISTIC_ELO, RANDOM_ELO, Jobs
from ringrift.sim.pipeline.log import ForbiddenError
from ringrift.sim.pipeline.plan import CONFIG
from ringrift.sim.pipeline.worker import Worker
from ringrift.stats.promotion import HEURISTIC
from ringrift.wire import actions as a
from ringrift.wire.http.requests import RequestError

NAME: Final = "alice"
SECOND_CONFIG: Final = "hex8_3p"
UNDO_DELAY_S: Final = 120.0
SHORT_RETENTION_S: Final = 1800
"""Replaces retention periods of a day, which most runs would never reach."""
IMPORTED_FILE_BYTES: Final = 640_000
_IMPORTED_GAMES: Final = SelfplayWork(64, 64, 64, 12, 6, 4, 2, 1.0)


class Operator:
    """Takes routine actions in every scenario, and disruptive ones in the `operator` scenario."""

    def __init__(self, cluster: Cluster, fleet: Fleet, jobs: Jobs) -> None:
        self._cluster = cluster
        self._fleet = fleet
        self._jobs = jobs
        self._rng = cluster.rng
        self._actions: list[Callable[[], None]] = [
            self._add_work,
            self._reset_circuits,
            self._release_nodes,
            self._create_token,
            self._import_games,
        ]
        self._interval_s = 900.0
        if cluster.plan.scenario == "operator":
            self._interval_s = 180.0
            self._actions += [
                self._transfer_leadership,
                self._drain,
                self._pause,
                self._restart,
                self._restart_after_failed_check,
                self._record_action,
                self._cancel_and_retry,
                self._drop_games,
                self._import_model,
                self._change_champion,
                self._revoke_worker,
                self._change_role,
                self._set_timing,
                self._shorten_retention,
                self._add_config,
            ]
        self._remaining: list[Callable[[], None]] = []

    def start(self) -> None:
        self._fleet.admit(NAME, "operator", self._cluster.draw_hex())
        self._cluster.events.call_later(self._interval_s, self._take_next_action)
        if self._cluster.plan.scenario == "checkpoints":
            self._cluster.events.call_later(self._interval_s, self._import_checkpoints)

    def _take_next_action(self) -> None:
        if not self._remaining:
            self._remaining = self._rng.sample(self._actions, len(self._actions))
        if self._fleet.list_workers():
            self._remaining.pop()()
        delay_s = self._rng.uniform(0.5, 1.5) * self._interval_s
        self._cluster.events.call_later(delay_s, self._take_next_action)

    def submit(self, *requests: a.ActionRequest, node: Node | None = None) -> None:
        """Submit actions through `node`, by default the leader. They may be rejected."""
        handler = self._build_handler(node or self._cluster.leader)

        async def submit_all() -> None:
            for request in requests:
                try:
                    await handler.act(request, NAME)
                except RequestError as error:
                    text = f"{type(request).__name__} failed with status {error.status}"
                    self._cluster.trace.add_event(NAME, text)

        trio.run(submit_all, clock=MockClock(autojump_threshold=0))

    def _submit_later(self, request: a.ActionRequest) -> None:
        self._cluster.events.call_later(UNDO_DELAY_S, self.submit, request)

    def _build_handler(self, node: Node) -> ActionHandler:
        cluster = self._cluster

        async def propose(command: Command) -> CommitResult:
            try:
                result = node.propose(command)
            except ForbiddenError as error:
                raise CommandError(str(error)) from error
            return CommitResult(cluster.state.index, result)

        async def fetch_size(sha256: str) -> int:
            return IMPORTED_FILE_BYTES

        return ActionHandler(
            state=lambda: cluster.state,
            propose=propose,
            leadership=lambda: (cluster.log.term, cluster.log.leader),
            node=node.name,
            new_token=lambda: (cluster.draw_hex(), "secret"),
            settings=cluster.settings,
            clock=SystemClock(),
            fetch_size=fetch_size,
            unreachable=cluster.find_unreachable,
        )

    def _pick_node(self) -> Node:
        return self._rng.choice([it for it in self._cluster.list_running() if it.row.is_node])

    def _pick_worker(self) -> Worker:
        return self._rng.choice(self._fleet.list_workers())

    def _add_work(self) -> None:
        # The target may never claim the item, for example because its disk is full.
        self.submit(
            a.AddSelfplay(CONFIG, 64, node=self._pick_worker().name),
            a.AddEvaluation(CONFIG, HEURISTIC),
            a.AddTraining(CONFIG),
            node=self._pick_node(),
        )

    def _reset_circuits(self) -> None:
        self.submit(a.ResetCircuits(self._pick_worker().name), node=self._pick_node())

    def _release_nodes(self) -> None:
        workers = self._fleet.list_workers()
        self.submit(*(a.ReleaseNode(it.name) for it in workers if it.row.is_quarantined))

    def _create_token(self) -> None:
        self.submit(a.CreateToken("node", 600, reusable=True, ephemeral=True))

    def _import_games(self) -> None:
        run_id = self._cluster.draw_hex(32)
        facts = self._jobs.play_shard(CONFIG, _IMPORTED_GAMES, run_id, 0, _IMPORTED_GAMES.games)
        shard = a.Shard(**{name: getattr(facts, name) for name in a.Shard.__struct_fields__})
        request = a.ImportGames(shard, self._cluster.log.now_ms, "laptop")
        self.submit(request, node=self._pick_node())

    def _transfer_leadership(self) -> None:
        self.submit(a.TransferLeadership())

    def _drain(self) -> None:
        name = self._pick_worker().name
        self.submit(a.SetNodeMode(name, "draining"), node=self._pick_node())
        self._submit_later(a.SetNodeMode(name, "active"))

    def _pause(self) -> None:
        self.submit(a.SetConfigMode(CONFIG, "paused"), node=self._pick_node())
        self._submit_later(a.SetConfigMode(CONFIG, "active"))

    def _restart(self) -> None:
        self.submit(a.RestartNode(self._pick_worker().name), node=self._pick_node())

    def _restart_after_failed_check(self) -> None:
        worker = self._pick_worker()
        worker.fail_check()
        self._submit_later(a.RestartNode(worker.name))

    def _record_action(self) -> None:
        self.submit(a.RecordAction("restarted a service over SSH"), node=self._pick_node())

    def _cancel_and_retry(self) -> None:
        if claimed := sorted(item.id for item in self._cluster.state.work.claimed()):
            item = self._rng.choice(claimed)
            self.submit(a.CancelWork(item), a.RetryWork(item), node=self._pick_node())

    def _drop_games(self) -> None:
        selection = a.DropGames(node=self._pick_worker().name)
        self.submit(selection)
        if self._rng.random() < 0.5:
            self._submit_later(msgspec.structs.replace(selection, undo=True))

    def _import_model(self) -> None:
        elo = self._jobs.get_champion_elo(CONFIG) + self._rng.choice((-DEFECT_ELO, DEFECT_ELO))
        request = a.ImportNetwork(CONFIG, self._jobs.create_model(elo), "laptop")
        self.submit(request, node=self._pick_node())

    def _change_champion(self) -> None:
        """Promote the newest model manually, and roll that back later."""
        if (newest := next(self._cluster.state.models.newest_first(CONFIG), None)) is not None:
            self.submit(a.SetChampion(CONFIG, newest.sha256))
            self._submit_later(a.SetChampion(CONFIG))

    def _revoke_worker(self) -> None:
        worker = self._pick_worker()
        self.submit(a.RevokeMember(worker.name))
        if worker.row.revoked is not None:
            worker.stop()
            self._fleet.schedule_replacement(worker)

    def _change_role(self) -> None:
        """Demote a voter, and promote it again later."""
        name = self._rng.choice(self._cluster.state.voters)
        self.submit(a.ChangeRole(name, "node"))
        self._submit_later(a.ChangeRole(name, "voter"))

    def _set_timing(self) -> None:
        self.submit(a.SetTiming(self._rng.choice(("lan", "wan"))))

    def _shorten_retention(self) -> None:
        names = ("pipeline.undo_grace_s", "pipeline.terminal_retention_s")
        self.submit(a.ShareSettings(tuple((name, str(SHORT_RETENTION_S)) for name in names)))

    def _add_config(self) -> None:
        self.submit(a.ShareSettings((("pipeline.configs", json.dumps([CONFIG, SECOND_CONFIG])),)))

    def _import_checkpoints(self) -> None:
        """Import enough weak models for their verdicts to fill an evidence file."""
        models = [self._jobs.create_model(RANDOM_ELO) for _ in range(MODELS_PER_FILE)]
        self.submit(*(a.ImportNetwork(CONFIG, model, "checkpoints") for model in models))

    def overfill_registry(self) -> None:
        """Import a lineage that exceeds the model quota, and reject it with a rollback.

        Training would take a month to produce enough models for the oldest to be retired.
        """
        models = [self._jobs.create_model(HEURISTIC_ELO) for _ in range(MAX_KEPT_MODELS)]
        parents = [None, *models[:-1]]
        self.submit(
            *(
                a.ImportNetwork(CONFIG, model, "checkpoints", parent)
                for model, parent in zip(models, parents, strict=True)
            ),
            a.SetChampion(CONFIG, models[0]),
            a.SetChampion(CONFIG),
        )
