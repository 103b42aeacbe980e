"""Batched tree search over many games, with one inference call per step.

Each game occupies a *slot*. `Search.begin` sets a slot's root position. `Search.step` selects one
leaf per active slot, evaluates all leaves in one batch and backs up the values. `Search.result`
returns the result once a slot has used its budget. Trees are flat arrays (`tree`) traversed by
kernels that release the GIL, so slots can be divided among threads.

Each `Budget` names the rule that selects the edges: Gumbel AlphaZero's sequential halving
(`policy`), or `best_first`. Both produce Gumbel AlphaZero's improved policy as the training target.

A node is either a decision (two or more legal choices) or a terminal position; forced moves are
folded into edges. Values are vectors with one utility per seat. Each node maximizes its own seat's
utility, so values are never negated and seats need not alternate.

The subtree under the next root is kept as an evaluation cache. Visit counts are reset, so reuse
saves inference without changing the result. On request, best-first search keeps the counts too.

`Search.step` blocks on the evaluator. To overlap CPU and GPU work, use a `PipelinedEvaluator` or
alternate between two `Search` objects. Results do not depend on how games are grouped.

`rollouts` uses the same trees for a baseline opponent that needs no model.

References: Danihelka et al., "Policy improvement by planning with Gumbel" (ICLR 2022); Luckhardt
and Irani, "An algorithmic solution of n-person games" (max^n, AAAI 1986).
"""
