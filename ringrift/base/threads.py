"""Run blocking calls concurrently, in threads that never delay the exit of the process."""

import threading
from collections.abc import Callable, Collection, Sequence


def run_in_threads(tasks: Sequence[Callable[[], None]]) -> None:
    """Run tasks concurrently and raise the first exception. Ctrl-C does not wait for them."""
    errors = list[BaseException]()

    def run(task: Callable[[], None]) -> None:
        try:
            task()
        except BaseException as error:  # noqa: BLE001 - raised again below
            errors.append(error)

    threads = [threading.Thread(target=run, args=(task,), daemon=True) for task in tasks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]


def run_for_each[T](
    task: Callable[[T], object],
    items: Collection[T],
    max_threads: int,
    on_progress: Callable[[int, int], None] = lambda done, total: None,
) -> None:
    """Run a task for each item. After an exception, no further task starts, and it is raised."""
    pending = list(items)[::-1]
    lock = threading.Lock()
    done = 0

    def work() -> None:
        nonlocal done
        try:
            while True:
                with lock:
                    if not pending:
                        return
                    item = pending.pop()
                task(item)
                with lock:
                    done += 1
                    on_progress(done, len(items))
        finally:
            stop()

    def stop() -> None:
        with lock:
            pending.clear()

    try:
        run_in_threads([work] * min(max_threads, len(pending)))
    finally:
        stop()
