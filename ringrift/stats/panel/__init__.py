"""The statistics of evaluation panels. See docs/internals/consensus.md.

evidence    Sums the agreed results, and detects disputes
verdict     Tests the evidence, even if some members lied
audits      Chooses games to replay, and identifies members that lied
plan        Chooses a panel's next stage
promotion   Proposes a promotion, votes on it, and verifies its certificate
"""
