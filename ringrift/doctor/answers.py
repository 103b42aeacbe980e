"""The `doctor` check that runs every stage of the workers' known-answer check."""

import time
from pathlib import Path
from tempfile import TemporaryDirectory

from ringrift.base.format import plural
from ringrift.doctor.check import Finding, failed, not_applicable, ok, warning
from ringrift.doctor.context import Context
from ringrift.doctor.gpu import list_visible_gpus

_WRONG_FIX = "do not train with this machine: reinstall ringrift, or test its memory and GPUs"
_INCOMPLETE_FIX = "fix the cause, which would also fail the node's jobs"


def check_known_answers(context: Context) -> Finding:
    """Run small real jobs, and compare their results with the stored answers."""
    settings = context.require_settings()
    if not settings.worker.kinds or context.holds_user_credentials:
        return not_applicable("this machine runs no jobs")
    import trio  # Doctor should start quickly.

    from ringrift.node.worker.answer_check import check_without_node

    variables = context.require_job_variables()
    gpus = list_visible_gpus()
    started = time.monotonic()
    with TemporaryDirectory(prefix="ringrift-check-") as work:
        failure = trio.run(check_without_node, settings, variables, Path(work), gpus)
    if failure is None:
        devices = f"the CPU and {plural(len(gpus), 'GPU')}" if gpus else "the CPU"
        return ok(f"correct on {devices}, in {time.monotonic() - started:.1f} s")
    if failure.cause == "gpu_busy":
        fix = "repeat the check when the GPU is free"
        return warning("correct on the CPU, but a GPU is busy", cause=failure.error, fix=fix)
    if failure.cause == "wrong_answer" and settings.worker.wrong_answers == "warn":
        fix = "if the machine may be faulty, set worker.wrong_answers=quarantine"
        return warning("wrong answers are accepted", cause=failure.error, fix=fix)
    if failure.cause == "wrong_answer":
        return failed("wrong answers", cause=failure.error, fix=_WRONG_FIX)
    return failed("the check did not finish", cause=failure.error, fix=_INCOMPLETE_FIX)
