"""Confines an unexpected exception in a log's background work to that log. An alert names the log meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from sprawl.storage.log.log import Log


@contextmanager
def confined_to(log: Log, work: str) -> Iterator[None]:
    """Records an exception in `Log.maintenance_faults` instead of raising it, until the same work ends without one."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - the event loop logs it
        record_fault(log, work, error)
    else:
        log.maintenance_faults.pop(work, None)


def record_fault(log: Log, work: str, error: Exception) -> None:
    """Logs the traceback only once, because the work is retried as often as every second."""
    if work not in log.maintenance_faults:
        message = f"{log}: {work} failed, and is retried; other logs are not affected"
        asyncio.get_running_loop().call_exception_handler({"message": message, "exception": error})
    log.maintenance_faults[work] = type(error).__name__
