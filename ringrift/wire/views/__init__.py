"""The response bodies of a node's read-only HTTP routes.

Unknown values are None, never zero or a default. Ages are in seconds before the response's `at`, so
clients need not compare clocks across machines. Older nodes may omit fields that have defaults.
"""

from ringrift.wire.views.base import ErrorView, MetricValue, View
from ringrift.wire.views.configs import ConfigMode, ConfigView, GameStatsView, StageAgeView
from ringrift.wire.views.fleet import CostView, UpgradeView
from ringrift.wire.views.health import (
    Advice,
    CircuitState,
    CircuitView,
    FixStep,
    HealthView,
    LoopState,
    LoopView,
    ProblemView,
    ScoreComponentView,
    Severity,
    Subject,
)
from ringrift.wire.views.history import AuditLineView, AuditView, DayView, EventsView, EventView
from ringrift.wire.views.learning import (
    FEEDBACK_SETTING,
    ArchitectureView,
    FeedbackName,
    FeedbackView,
    ShareView,
)
from ringrift.wire.views.models import (
    CheckView,
    MatchView,
    ModelQuery,
    ModelStatus,
    ModelsView,
    ModelView,
    RatingView,
    SeedView,
    TrainingView,
    VerdictView,
)
from ringrift.wire.views.nodes import (
    GpuView,
    MemberView,
    NodeMode,
    NodeView,
    PeerRole,
    PeerView,
    SentinelView,
)
from ringrift.wire.views.panels import PanelMemberView, PanelPhase, PanelView
from ringrift.wire.views.settings import (
    ADOPTED,
    FROM_PROFILE,
    SettingChangeView,
    SettingsView,
    SettingView,
)
from ringrift.wire.views.status import BackupAgeView, Readiness, ReplicasView, StatusView
from ringrift.wire.views.work import (
    ProgressView,
    StageState,
    StageView,
    WaitCountView,
    WaitReasonView,
    WorkState,
    WorkView,
)

__all__ = [
    "ADOPTED",
    "FEEDBACK_SETTING",
    "FROM_PROFILE",
    "Advice",
    "ArchitectureView",
    "AuditLineView",
    "AuditView",
    "BackupAgeView",
    "CheckView",
    "CircuitState",
    "CircuitView",
    "ConfigMode",
    "ConfigView",
    "CostView",
    "DayView",
    "ErrorView",
    "EventView",
    "EventsView",
    "FeedbackName",
    "FeedbackView",
    "FixStep",
    "GameStatsView",
    "GpuView",
    "HealthView",
    "LoopState",
    "LoopView",
    "MatchView",
    "MemberView",
    "MetricValue",
    "ModelQuery",
    "ModelStatus",
    "ModelView",
    "ModelsView",
    "NodeMode",
    "NodeView",
    "PanelMemberView",
    "PanelPhase",
    "PanelView",
    "PeerRole",
    "PeerView",
    "ProblemView",
    "ProgressView",
    "RatingView",
    "Readiness",
    "ReplicasView",
    "ScoreComponentView",
    "SeedView",
    "SentinelView",
    "SettingChangeView",
    "SettingView",
    "SettingsView",
    "Severity",
    "ShareView",
    "StageAgeView",
    "StageState",
    "StageView",
    "StatusView",
    "Subject",
    "TrainingView",
    "UpgradeView",
    "VerdictView",
    "View",
    "WaitCountView",
    "WaitReasonView",
    "WorkState",
    "WorkView",
]
