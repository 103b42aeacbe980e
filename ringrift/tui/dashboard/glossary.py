"""The meaning of the dashboard's symbols and abbreviations, for the help dialog."""

import re
from typing import Final, NamedTuple


class Term(NamedTuple):
    """An entry of the glossary, which applies if `pattern`, or else `label`, is on the screen."""

    label: str
    meaning: str
    pattern: str = ""


TERMS: Final = (
    Term("●", "Healthy, a live voter, an idle node, a retired model, or seat 1."),
    Term("○", "A state of the cluster, an old build, an open check, or seat 2."),
    Term("★", "The leader, or a model that is or was champion."),
    Term("☆", "The CPU champion, which is served while the champion needs a GPU."),
    Term("▲", "A problem, a failure, a stalled stage, or seat 3."),
    Term("△", "A warning, or seat 4."),
    Term("▲ ▼", "In a heading, the sort order.", "▼|[A-Z%] ▲ "),
    Term("‖", "Paused or drained."),
    Term("▶", "Running, or the model that plays the self-play games."),
    Term("◌", "Pending, restarting, or a candidate without a verdict."),
    Term("◐", "Draining, or a circuit breaker that allows one attempt."),
    Term("■ □", "An open circuit breaker, which delays retries, and a closed one.", "[■□]"),
    Term("✓", "Completed, passed or upgraded."),
    Term("✗", "Unreachable, cancelled, rejected or failed."),
    Term("◂", "There are more configurations to the left."),
    Term("◇", "A change to the cluster."),
    Term("↺", "A resolved problem."),
    Term("◉", "The data is current."),
    Term("▸", "The join request that the keys apply to, or rows that enter expands."),
    Term("–", "Unknown.", r"(?<!\d)–"),
    Term("±", "The margin of the 95% confidence interval."),
    Term("×", "A multiplier, or a number of replicas or GPUs."),
    Term("→", "What a feedback loop measures, and what it adjusts.", r"\w → \w"),
    Term("▁▃▇", "A recent history, or how near a stage is to its deadline.", "[▁-▇]"),
    Term("╌", "A reference rating, or the empty part of a bar."),
    Term("↑ ↓", "A reference rating beyond the chart.", "[↑↓] (built-in|CPU|anchor|heuristic)"),
    Term("●3²", "A stack of three rings with a cap of two.", r"[●○▲△]\d"),
    Term("▴ ▵ • ◦", "Markers of the seats.", "[▴▵•◦]"),
    Term("▒", "Territory, with its owner's seat."),
    Term("health", "A score out of 100 for the quorum, gossip, breakers and loops.", r"health \d"),
    Term("resilience", "A score out of 100 for one node: memory, leader, quorum and loops."),
    Term("standalone", "The node runs alone. `ringrift init` lets other machines join it."),
    Term("Elo", "Strength. A lead of 100 wins 64% of two-player games."),
    Term("built-in", "The model that ships with this release."),
    Term("served", "The model that `ringrift serve` uses: the CPU champion."),
    Term("verdict", "The end of a candidate's test. Most tests need fewer games."),
    Term("budget", "Tests use at most pipeline.evaluation_share of the time.", "for budget"),
    Term("gen", "Generation: a model's number within its configuration.", r"\bgen\b"),
    Term("config", "A board and a player count: hex8_2p is hex8 for two.", r"_\dp|\bconfig\b"),
    Term("games/h", "Self-play games stored per hour, over the last ten minutes."),
    Term("load", "GPU utilization or, without a GPU, CPU utilization.", r"\bload\b"),
    Term("slot", "Room for one job on a node. A slot-hour is one slot for an hour."),
    Term("#61", "A work item, or an entry of the Raft log.", r"#\d"),
    Term("bottleneck", "The stage whose input is accumulating."),
    Term("share", "A configuration's part of the self-play time.", r"\bshare\b"),
    Term("velocity", "The Elo that a configuration gains per slot-hour."),
    Term("LR", "The learning rate.", r"\bLR\b"),
    Term("loss P / V", "The policy loss and the value loss.", r"(loss|LOSS) (P|[\d.]+) /"),
    Term("val", "The loss on validation samples, which training does not see.", r"\b(val|VAL)\b"),
    Term("entropy", "The lowest possible policy loss."),
    Term("guess", "The value loss of a model that knows nothing."),
    Term("reuse", "The samples drawn for training, per new sample."),
    Term("doubling", "Twice as many self-play games as so far."),
    Term("uncertified", "Promoted without a panel of nodes that signed the result."),
    Term("anchor-N", "A fixed model with N simulations, which pins the ratings.", r"anchor-\d"),
    Term("heuristic-N", "A rule-based player. heuristic-2 is rated 1200.", "heuristic"),
    Term("warm", "The first model was trained on a heuristic player's games.", r"\d warm"),
    Term("tier", "How far a breaker has escalated. A higher tier waits longer.", r"\btier\b"),
    Term("quorum", "The majority of the voters, without which nothing is committed."),
    Term("term", "The number of the Raft election that chose the leader.", r"\bterm\b"),
    Term("RTT", "The network's round-trip time.", r"\bRTT\b"),
    Term("MEM", "Memory in use.", r"\bMEM\b"),
    Term("mean of N", "The mean of the N configurations that have a measured gain.", "mean of"),
    Term("ETA", "The estimated time until a job ends.", r"\bETA\b"),
)


def explain_screen(text: str) -> list[tuple[str, str]]:
    """Return the label and meaning of each term in a screen's text."""
    return [
        (term.label, term.meaning)
        for term in TERMS
        if re.search(term.pattern or re.escape(term.label), text, re.IGNORECASE)
    ]
