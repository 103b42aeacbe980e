"""Sample data for all twelve configurations, with one running and one failed training job."""

import dashboard
from dashboard import change

SHARES = (
    ("hex8_2p", 11, 14),
    ("hex8_3p", 11, 11),
    ("hex8_4p", 10, 10),
    ("square8_2p", 14, 13),
    ("square8_3p", 9, 9),
    ("square8_4p", 9, 9),
    ("square19_2p", 9, 9),
    ("square19_3p", 7, 6),
    ("square19_4p", 4, 4),
    ("hexagonal_2p", 9, 8),
    ("hexagonal_3p", 4, 4),
    ("hexagonal_4p", 3, 3),
)
FAILED = dashboard.work(
    57, "training", "fit generation 7", None, state="failed", attempts=3, error="out of memory"
)
FITS = dashboard.work(
    66,
    "training",
    "fit generation 4",
    dashboard.ProgressView(done=12_400, total=40_000, unit="rows", rate=310.0, age_s=0.4),
    config="square8_3p",
    node="n-6f3a",
)
CONFIGS = tuple(
    change(
        dashboard.LEARNS,
        name=name,
        share=dashboard.share(
            got / 100, wanted / 100, 1.5, 0.9, 0.7 + place / 20, 1.0, 1.25, 0.75, 0.97
        ),
        stages=dashboard.ages(
            *(2 + 5 * place, 3 + 4 * place, 4 + 8 * place, 4 + 8 * place),
            *(194 if name == "hex8_2p" else 17 + 12 * place, 20 + 37 * place, 480 + 75 * place),
            busy={"square8_3p": "TRAINING", "square19_4p": "SELFPLAY"}.get(name, ""),
        ),
    )
    for place, (name, got, wanted) in enumerate(SHARES)
)
STATUS = change(dashboard.CLUSTER, configs=CONFIGS, work=(*dashboard.WORK, FITS, FAILED))
