"""Generate the API responses of a cluster of any size, for dashboard benchmarks and tests.

The values are invented. `SyntheticCluster` has the read methods of `ringrift.client.Client`.
"""

import hashlib
import math
import random
from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from ringrift.wire import views as v
from ringrift.wire.actions import RetryWork
from ringrift.wire.details import (
    AccessView,
    AttemptView,
    NodeDetailView,
    PeerLinkView,
    PlacementView,
    WorkDetailView,
)
from ringrift.wire.games import (
    CandidateView,
    CellChange,
    GameStepView,
    GameSummaryView,
    GameView,
)
from ringrift.wire.logs import LogLineView, LogsView
from ringrift.wire.views import FixStep

START = 1_764_000_000.0
NAMES = ("anvil", "bellows", "crucible", "ember", "forge", "hammer", "kiln", "quench", "tongs")
CONFIGS = tuple(
    f"{board}_{players}p"
    for board in ("hex8", "square8", "square19", "hexagonal")
    for players in (2, 3, 4)
)
STAGES = (
    "SELFPLAY",
    "SYNC",
    "NPZ_EXPORT",
    "NPZ_COMBINATION",
    "TRAINING",
    "EVALUATION",
    "PROMOTION",
)
VOTERS = 3
FAILED_ITEM = 1
NO_SLOT = v.WaitReasonView(code="no_slot", text="no free slot", detail="all slots are in use")
NO_GPU = v.WaitReasonView(code="no_gpu", text="no node has a GPU", blocked=True)
TRACEBACK = (
    "Traceback (most recent call last):",
    '  File "trainer.py", line 212, in step',
    "torch.OutOfMemoryError: CUDA out of memory",
)


def get_node_id(number: int) -> str:
    return f"{NAMES[number] if number < len(NAMES) else f'gpu-{number}'}-{number:06x}"


def get_model_hash(config: str, generation: int) -> str:
    return hashlib.sha256(f"{config} {generation}".encode()).hexdigest()


class SyntheticCluster:
    """A cluster whose first three nodes are voters without jobs. `tick` advances its jobs.

    Args:
        nodes: The number of nodes.
        items: The number of work items.
        configs: The number of game configurations.
        generations: The number of models of each configuration.
        troubled: Whether the last node is unreachable and a training job has failed.
    """

    def __init__(
        self,
        nodes: int = 9,
        items: int = 80,
        configs: int = 12,
        generations: int = 24,
        *,
        troubled: bool = False,
    ) -> None:
        self.now, self.troubled = START, troubled
        self.permissions = AccessView(role="local", actions=True, logs=True)
        self._rng = random.Random(0)
        self._configs, self._generations = CONFIGS[:configs], generations
        self.nodes = [self._build_node(number, nodes) for number in range(nodes)]
        self.items = [self._build_item(number, items) for number in range(1, items + 1)]
        self._models = self._build_models()

    def tick(self, seconds: float = 1.0) -> None:
        """Advance the time, every running job and every node's load."""
        self.now += seconds
        self.nodes = [
            replace(node, cpu_percent=self._rng.uniform(60, 100)) if node.alive else node
            for node in self.nodes
        ]
        self.items = [
            replace(item, progress=replace(p, done=(p.done + 3) % p.total))
            if (p := item.progress)
            else item
            for item in self.items
        ]

    def _build_node(self, number: int, total: int) -> v.NodeView:
        rng, is_worker = self._rng, number >= VOTERS or total == 1
        alive = not (self.troubled and number == total - 1)
        gpus = (rng.uniform(85, 99),) * 2 if is_worker and alive and total > 1 else ()
        tripped = (
            (_build_circuit("training", "open"),) if self.troubled and number == VOTERS else ()
        )
        node_id = get_node_id(number)
        return v.NodeView(
            id=node_id,
            name=node_id.rpartition("-")[0],
            votes=number < VOTERS,
            items=3 * (is_worker and alive),
            mode="active",
            restart_generation=0,
            alive=alive,
            age_s=26_000.0,
            version="0.2.0",
            slots=3 * is_worker,
            slots_busy=3 * is_worker if alive else None,
            cpu_percent=rng.uniform(60, 100) if alive else None,
            memory_percent=rng.uniform(30, 60) if alive else None,
            memory_pressure_tier="NORMAL" if alive else None,
            disk_free_bytes=400 * 10**9 if alive else None,
            loop_lag_ms=2.0,
            gpus_busy_percent=gpus,
            sick_loops=(),
            cards=tuple(
                v.GpuView(
                    name="H100",
                    busy_percent=busy,
                    memory_used_bytes=52 * 10**9,
                    memory_bytes=80 * 10**9,
                    work=("#4 selfplay",),
                )
                for busy in gpus
            ),
            kinds=("selfplay", "training", "evaluation") if is_worker else (),
            unreachable_s=None if alive else 360.0,
            games_per_s=rng.uniform(2, 9) if is_worker and alive else None,
            cores=32,
            memory_bytes=256 * 10**9,
            disk_bytes=10**12,
            circuits=tripped,
            circuit_count=6,
            failing_loops=(),
            loop_count=23,
            inbound=True,
            rtt_ms=rng.uniform(1, 40) if number and alive else None,
            certificate_expires_s=20 * 86_400.0,
            signer=number < 2,
        )

    def _build_item(self, number: int, total: int) -> v.WorkView:
        workers = [node.id for node in self.nodes if node.items]
        kind = {1: "training", 2: "training", 3: "evaluation"}.get(number % 40, "selfplay")
        item = v.WorkView(
            id=number,
            kind=kind,
            config=self._configs[(number - 1) % len(self._configs)],
            state="completed",
            priority=50,
            attempts=1,
            max_attempts=3,
            node=None,
            claim=None,
            summary=f"{kind} job {number}",
            error=None,
            age_s=30.0 + number,
            last_node=workers[number % len(workers)],
        )
        if number == FAILED_ITEM:
            failed = replace(item, state="failed", attempts=3, error="CUDA out of memory")
            return failed if self.troubled else item
        if number <= 1 + 3 * len(workers):
            losses = {"policy_loss": 1.74, "value_loss": 0.36} if kind == "training" else {}
            unit = "rows" if kind == "training" else "games"
            done = self._rng.randrange(256)
            progress = v.ProgressView(
                done=done, total=256, unit=unit, rate=2.2, age_s=1.0, figures=losses
            )
            return replace(
                item, state="claimed", node=item.last_node, claim=number, progress=progress
            )
        if number <= total * 3 // 4:
            reason = NO_GPU if self.troubled and kind == "training" else NO_SLOT
            return replace(item, state="pending", attempts=0, last_node=None, waiting=reason)
        return item

    def _build_models(self) -> v.ModelsView:
        models: list[v.ModelView] = []
        for config in self._configs:
            champion, elo = None, 1300.0
            for generation in range(1, self._generations + 1):
                promoted = generation % 4 == 1
                elo += 40 * promoted
                models.append(self._build_model(config, generation, elo, champion, promoted))
                champion = models[-1].sha256 if promoted else champion
        anchor = v.RatingView(elo=1200.0, standard_error=0.0, games=500)
        baselines = {config: {"heuristic-1": anchor} for config in self._configs}
        return v.ModelsView(
            at=START,
            anchor="heuristic-1",
            anchor_elo=1200,
            models=tuple(models),
            baselines=baselines,
        )

    def _build_model(
        self, config: str, generation: int, elo: float, champion: str | None, promoted: bool
    ) -> v.ModelView:
        remaining, noise = self._generations - generation, self._rng.gauss
        status: v.ModelStatus = "rejected"
        if promoted:
            status = "champion" if remaining < 4 else "retired"
        elif not remaining:
            status = "generator"
        scores = {"random-1": 0.98, "heuristic-1": 0.9} | (
            {champion: 0.5 + 0.1 * promoted} if champion else {}
        )
        loss = 1.7 + 1.2 * math.exp(-generation / 6)
        check = v.CheckView(
            name="better than champion", required="lower bound > 50%", actual="52%", passed=promoted
        )
        return v.ModelView(
            sha256=get_model_hash(config, generation),
            config=config,
            generation=generation,
            parent=get_model_hash(config, generation - 1) if generation > 1 else None,
            status=status,
            games_seen=1000 * generation,
            age_s=7200.0 * (remaining + 0.5),
            rating=v.RatingView(
                elo=elo + noise(-10, 8) * (not promoted), standard_error=18, games=880
            ),
            matches=tuple(
                v.MatchView(
                    opponent=opponent,
                    games=400,
                    wins=round(400 * score),
                    openings=200,
                    score=score,
                    low=score - 0.05,
                    high=min(1, score + 0.05),
                )
                for opponent, score in scores.items()
            ),
            verdict=v.VerdictView(
                decision="promoted" if promoted else "rejected", against=champion, checks=(check,)
            ),
            training=v.TrainingView(
                rows=412_000,
                rows_drawn=900_000,
                steps=4800,
                reuse=4.0,
                policy_loss=loss + noise(0, 0.03),
                value_loss=loss / 4 + noise(0, 0.01),
                holdout_policy_loss=loss + noise(0.09, 0.03),
                holdout_value_loss=loss / 4 + noise(0.03, 0.01),
                seconds=1080,
                architecture="v3",
            ),
        )

    def _build_config(self, number: int, name: str) -> v.ConfigView:
        models = [model for model in self._models.models if model.config == name]
        champions = [m for m in models if m.status in ("retired", "champion")]
        stalled = self.troubled and number == 0
        return v.ConfigView(
            name=name,
            mode="active",
            games=90_000,
            shards=700,
            full_rows=900_000,
            games_per_s=10 / (1 + number),
            generation=len(models),
            generator=models[-1].sha256 if models else None,
            champion=champions[-1].sha256 if champions else None,
            champion_rating=champions[-1].rating if champions else None,
            games_since_training=300,
            game_stats=v.GameStatsView(
                games=416,
                seat_wins=(56, 70, 44, 38)[: int(name[-2])],
                mean_moves=61.5 + 30 * number,
                victories={"elimination": 290, "territory": 104, "lps_rounds": 22},
            ),
            champion_before=champions[-2].sha256 if len(champions) > 1 else None,
            share=v.ShareView(
                wanted=1 / 12, got=(1.2 - number / 30) / 12, factors={"few games": 1.5}
            ),
            stages=tuple(
                v.StageAgeView(
                    name=stage,
                    age_s=11_520
                    if stalled and stage == "TRAINING"
                    else 100 * (1 + number) * (1 + n),
                    limit_s=9000,
                    busy=stage == "TRAINING" and number == 1,
                )
                for n, stage in enumerate(STAGES)
            ),
            new_rows=3000,
            rows_due=5000,
            cpu_champion=champions[-1].sha256 if champions else None,
            served_generation=champions[-1].generation if champions else None,
            served_rating=champions[-1].rating if champions else None,
            next_step=v.NextStepView("selfplay", 200, 20.0 * (1 + number)),
        )

    def _list_problems(self) -> tuple[v.ProblemView, ...]:
        if not self.troubled:
            return ()
        lost = self.nodes[-1]
        return (
            v.ProblemView(
                kind="work_failed",
                severity="problem",
                what=f"{self._configs[0]} training failed",
                because=f"training #{FAILED_ITEM} failed 3 times: CUDA out of memory",
                so="no new models are trained",
                fix=(FixStep("", shell=f"ringrift work retry {FAILED_ITEM}"),),
                subject="work",
                about=str(FAILED_ITEM),
                since_s=11_520,
                remedy=RetryWork(item=FAILED_ITEM),
            ),
            v.ProblemView(
                kind="node_away",
                severity="warning",
                what=f"{lost.name} is unreachable",
                because="it stopped responding",
                so="its work was requeued",
                fix=(FixStep("", shell=f"Check that {lost.name} is running."),),
                subject="node",
                about=lost.id,
                since_s=360,
            ),
        )

    def status(self) -> v.StatusView:
        me = self.nodes[0]
        order = {"claimed": 0, "failed": 1, "pending": 2}
        items = sorted(self.items, key=lambda i: (order.get(i.state, 3), i.kind == "selfplay"))
        reasons = Counter(item.waiting for item in self.items if item.waiting)
        return v.StatusView(
            at=self.now,
            cluster="c" * 32,
            node_id=me.id,
            name=me.name,
            version="0.2.0",
            profile="voter",
            pid=1,
            uptime_s=26_000,
            leader_id=me.id,
            term=12,
            voter_quorum_ok=True,
            voters=tuple(node.id for node in self.nodes if node.votes),
            alive_peers=len(self.nodes) - 1,
            commit_index=918_000,
            applied_index=918_000,
            applied_age_s=0.2,
            state_digest="918000:0",
            healthy=True,
            reason="",
            stages=(),
            loops=tuple(_build_loop(f"loop-{number}") for number in range(23)),
            members=tuple(map(_build_member, self.nodes)),
            nodes=tuple(self.nodes),
            configs=tuple(self._build_config(*pair) for pair in enumerate(self._configs)),
            work_counts=dict(Counter(item.state for item in self.items)),
            work=tuple(items[:100]),
            problems=self._list_problems(),
            circuits=(_build_circuit("backup", "closed"),),
            health=_build_score(
                0.6 if self.troubled else 1, "quorum", "gossip", "circuits", "loops"
            ),
            resilience=_build_score(1, "memory", "coordinator", "quorum", "daemons"),
            feedback=tuple(
                _build_feedback(name, config)
                for config in self._configs
                for name in (
                    "velocity",
                    "promotion",
                    "regression",
                    "quality",
                    "exploration",
                    "growth",
                )
            ),
            readiness="ready",
            wait_reasons=tuple(
                v.WaitCountView(reason=r, count=n) for r, n in reasons.most_common()
            ),
            games_per_s=sum(node.games_per_s or 0 for node in self.nodes),
            replicas=v.ReplicasView(
                files=8400, wanted=3, fewest=3, under_replicated=0, unavailable=0
            ),
            backups=(v.BackupAgeView(node=me.id, age_s=1500, interval_s=3600),),
        )

    def models(self, query: v.ModelQuery | None = None) -> v.ModelsView:
        """Return all models, like a node that predates paging."""
        return self._models

    def access(self) -> AccessView:
        return self.permissions

    def work(self, limit: int | None = None) -> tuple[v.WorkView, ...]:
        """Return all items, like a node that predates paging."""
        return tuple(self.items)

    def work_item(self, item: int) -> WorkDetailView:
        view = self.items[item - 1]
        placement = tuple(
            PlacementView(
                node=node.id,
                checks={
                    "kind": "pass" if node.kinds else "fail",
                    "slot": "wait" if node.kinds else "skipped",
                },
                reason="has no free slot" if node.kinds else f"does not run {view.kind}",
                prospect="later" if node.kinds else "never",
            )
            for node in sorted(self.nodes, key=lambda node: not node.kinds)
        )
        attempts = tuple(
            AttemptView(
                node=view.last_node or "",
                started_at=START - 600 * (view.attempts - number),
                duration_s=9,
                outcome="failed" if view.error else "running",
                reason=view.error or "",
            )
            for number in range(view.attempts)
        )
        return WorkDetailView(
            at=self.now,
            item=view,
            placement=placement if view.state in ("pending", "failed") else (),
            attempts=attempts,
            parameters={"games": "256", "simulations": "400"},
        )

    def node(self, node: str) -> NodeDetailView:
        view = next(each for each in self.nodes if each.id == node)
        return NodeDetailView(
            at=self.now,
            node=view,
            work=tuple(item for item in self.items if item.node == node),
            profile="h100",
            loops=tuple(_build_loop(f"loop-{number}") for number in range(23)),
            circuits=(*(view.circuits or ()), _build_circuit("backup", "closed")),
            peers=tuple(PeerLinkView(node=n.id, rtt_ms=n.rtt_ms) for n in self.nodes if n != view),
            files=1400,
            file_bytes=412 * 10**9,
            sole_files=0,
            settings={"worker.slots": "3"},
        )

    def logs(
        self,
        node: str | None = None,
        *,
        job: int | None = None,
        limit: int = 200,
        after: str | None = None,
    ) -> LogsView:
        lines = [
            LogLineView(at=START - 1000 + n, level="info", source="worker", text=f"message {n}")
            for n in range(1000 if job is None else 4)
        ]
        if job == FAILED_ITEM:
            lines += [LogLineView(at=START, level="error", source="job", text=t) for t in TRACEBACK]
        shown = () if after else tuple(lines[-limit:])
        writer = node or self.nodes[len(self.nodes) // 2].id
        return LogsView(
            node=writer, job=job, lines=shown, cursor="end", finished=job == FAILED_ITEM
        )

    def recent_events(
        self,
        limit: int = 100,
        after: int | None = None,
        match: str = "",
        names: Sequence[str] = (),
    ) -> tuple[v.EventView, ...]:
        events: list[v.EventView] = []

        def add(name: str, text: str, **fields: v.MetricValue) -> None:
            seq = len(events) + 1
            events.append(
                v.EventView(
                    seq=seq, at=START - 30_000 + 20 * seq, name=name, config=None, node=None,
                    index=seq, text=text, fields=fields,
                )
            )  # fmt: skip

        add("SETTINGS_CHANGED", "settings changed: pipeline.batch_size is now 256")
        for model in sorted(self._models.models, key=lambda model: model.generation)[-40:]:
            for item in range(1, 16):
                add("WORK_QUEUED", f"selfplay #{item} for {model.config} queued", item=item)
            promoted = model.status in ("champion", "retired")
            add(
                "MODEL_PROMOTED" if promoted else "PROMOTION_REJECTED",
                "decided",
                model=model.sha256,
            )
        add(
            "PROBLEM_ENDED",
            "resolved: quench is unreachable",
            what="quench is unreachable",
            seconds=240,
        )
        words = match.lower().split()
        found = (e for e in events if (not names or e.name in names) and e.seq > (after or 0))
        return tuple(e for e in found if all(w in e.text.lower() for w in words))[-limit:]

    def day(self) -> v.DayView:
        return self._build_series(288, 300)

    def hour(self) -> v.DayView:
        return self._build_series(360, 10)

    def _build_series(self, steps: int, step_s: int) -> v.DayView:
        def wave(mean: float, phase: int = 0) -> tuple[float, ...]:
            return tuple(round(mean * (1 + 0.1 * math.sin(phase + n / 9)), 3) for n in range(steps))

        return v.DayView(
            at=self.now // step_s * step_s,
            step_s=step_s,
            games=dict.fromkeys(self._configs, (300,) * steps),
            health=(1.0,) * steps,
            load={node.id: wave(0.7, n) for n, node in enumerate(self.nodes)},
            gpu_load={node.id: wave(0.9, n) for n, node in enumerate(self.nodes) if node.cards},
            games_per_s=wave(sum(node.games_per_s or 0 for node in self.nodes)),
            resilience=(1.0,) * steps,
            work={
                "running": wave(18),
                "pending": wave(40),
                "completed": wave(2000),
                "failed": wave(0),
            },
        )

    def settings(self) -> v.SettingsView:
        change = v.SettingChangeView(
            index=640_118, at=START - 9000, by=self.nodes[0].id, value="256"
        )
        return v.SettingsView(
            settings=(
                v.SettingView(
                    name="pipeline.configs", value='["hex8_2p"]', by=None, before=None,
                    default='["hex8_2p"]', meaning="Game configurations to train.", history=(),
                ),
                v.SettingView(
                    name="pipeline.gpu_batch_size", value="256", by=change.by, before="1024",
                    default="1024", bounds="≥ 1", meaning="Samples per step.", history=(change,),
                ),
            )
        )  # fmt: skip

    def games(self) -> tuple[GameSummaryView, ...]:
        return tuple(
            GameSummaryView(
                id=f"game-{number}", config=self._configs[0], node=self.nodes[-1].id,
                at=START - 60 * number, model=None, player="generation 24", moves=40, winner=0,
                ending="territory",
            )
            for number in range(3)
        )  # fmt: skip

    def game(self, game: str) -> GameView:
        cells = tuple((q, r) for r in range(-4, 5) for q in range(-4, 5) if abs(q + r) <= 4)
        steps = tuple(
            GameStepView(
                seat=number % 2,
                move=f"place {number}",
                changes=(CellChange(7 * number % len(cells), "stack", number % 2, 3, 2),),
                origin=None,
                target=7 * number % len(cells),
                eliminated=(number // 4, number // 6),
                territory=(0, 0),
                values=(0.5 + number / 100, 0.5 - number / 100),
                candidates=(
                    CandidateView(move=f"place {number}", policy=0.44, visits=23, played=True),
                ),
            )
            for number in range(40)
        )
        summary = next(each for each in self.games() if each.id == game)
        return GameView(
            summary=summary, players=2, hexagonal=True, cells=cells, rings_to_win=18,
            territory_to_win=31, steps=steps,
        )  # fmt: skip


def _build_member(node: v.NodeView) -> v.MemberView:
    return v.MemberView(
        id=node.id,
        name=node.name,
        role="voter" if node.votes else "node",
        machine=True,
        votes=node.votes,
        revoked=False,
        alive=node.alive,
        mode=node.mode,
        version=node.version,
        addresses=(f"{node.name}.invalid:8775",),
    )


def _build_circuit(name: str, state: v.CircuitState) -> v.CircuitView:
    is_open = state != "closed"
    return v.CircuitView(
        name=name,
        state=state,
        failures=3 * is_open,
        since_s=360,
        retry_in_s=40 if is_open else None,
        reason="CUDA out of memory" if is_open else "",
    )


def _build_loop(name: str) -> v.LoopView:
    return v.LoopView(
        name=name, state="running", healthy=True, reason="", interval_s=1, last_run_age_s=0.4,
        runs=8000, failures=0, restarts=0,
    )  # fmt: skip


def _build_score(last: float, *names: str) -> v.HealthView:
    values = [*[1.0] * (len(names) - 1), last]
    parts = tuple(
        v.ScoreComponentView(name=name, weight=0.25, value=value, reason=f"status of {name}")
        for name, value in zip(names, values, strict=True)
    )
    level = "HEALTHY" if last == 1 else "WARNING"
    return v.HealthView(score=sum(values) / len(values), level=level, parts=parts)


def _build_feedback(name: str, config: str) -> v.FeedbackView:
    is_active = name in ("velocity", "promotion")
    return v.FeedbackView(
        name=name, config=config, signal=None if name == "growth" else 2.0, error=None, age_s=240,
        unit="", effect="self-play share", factor=1.25 if is_active else 1,
        low=0.5, high=1.5, on=name != "promotion", adjustments={"share": 1.25} if is_active else {},
    )  # fmt: skip
