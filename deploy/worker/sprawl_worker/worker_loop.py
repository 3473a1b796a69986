"""Runs a handler for each job in threads, until a signal stops the worker."""

from __future__ import annotations

import asyncio
import inspect
import logging
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from queue import SimpleQueue
from typing import Final

from sprawl_worker.brokers import BrokerClient
from sprawl_worker.consumer import Job, JobConsumer
from sprawl_worker.locks import ACCEPT, REJECT, RELEASE, UNTRIED, JobOutcome

log: Final = logging.getLogger("sprawl_worker")

_MAX_RETRY_SECONDS: Final = 12 * 3600
_CHECK_SECONDS: Final = 0.05


def delay_seconds(delay: float | str | timedelta) -> float:
    """Accepts text, because a `Retry-After` header is text."""
    return max(delay.total_seconds() if isinstance(delay, timedelta) else float(delay), 0)


class Retry(Exception):
    """Raise it in a handler to run the job again after `seconds`, which are limited to 12 hours."""

    def __init__(self, seconds: float | str | timedelta = 0, *, count_attempt: bool = True) -> None:
        super().__init__(seconds)
        self.outcome = JobOutcome("retry", int(min(delay_seconds(seconds), _MAX_RETRY_SECONDS) * 1000), count_attempt)


class Reject(Exception):
    """Raise it in a handler to make the job a dead letter."""


class WorkerLoop:
    def __init__(self, brokers: BrokerClient, handler: Callable[[Job], object], threads: int) -> None:
        self._handler = handler
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._is_stopping = False
        """No `Event`, because a signal handler must not take a lock."""
        self._failure: BaseException | None = None
        self._consumer = JobConsumer(brokers, self._deliver, threads)
        self._threads = [threading.Thread(target=self._work, name="sprawl worker", daemon=True) for _ in range(threads)]

    def run(self, queue: str, stop: threading.Event, idle_timeout: float, close_seconds: float) -> None:
        for thread in self._threads:
            thread.start()
        try:
            with self._stopped_by_signals():
                self._consumer.subscribe(queue)
                while not (self._is_stopping or stop.is_set() or self._consumer.idle_seconds >= idle_timeout):
                    time.sleep(_CHECK_SECONDS)
        finally:
            self._is_stopping = True
            self._consumer.stop()
            for _ in self._threads:
                self._jobs.put(None)
            for thread in self._threads:
                thread.join()
            self._consumer.close(close_seconds)
        if self._failure is not None:
            raise self._failure

    @contextmanager
    def _stopped_by_signals(self) -> Iterator[None]:
        """Handles only the first signal, so that a second one ends the process as usual."""

        def stop(*_: object) -> None:
            self._is_stopping = True

        numbers = (signal.SIGTERM, signal.SIGINT) if threading.current_thread() is threading.main_thread() else ()
        previous = {number: signal.signal(number, stop) for number in numbers}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, signal.SIG_DFL if handler is None else handler)

    def _deliver(self, jobs: list[Job] | Exception) -> None:
        if isinstance(jobs, Exception):
            self._fail(jobs)
            return
        for job in jobs:
            if self._is_stopping:
                self._consumer.finish(job, UNTRIED)
            else:
                self._jobs.put(job)

    def _fail(self, failure: BaseException) -> None:
        self._failure = failure
        self._is_stopping = True

    def _work(self) -> None:
        while job := self._jobs.get():
            self._consumer.finish(job, UNTRIED if self._is_stopping else self._outcome_of(job))

    def _outcome_of(self, job: Job) -> JobOutcome:
        try:
            if inspect.iscoroutine(result := self._handler(job)):
                asyncio.run(result)
        except Retry as retry:
            return retry.outcome
        except Reject as rejection:
            log.warning("queue %s: a job becomes a dead letter: %r", job.queue, rejection)
            return REJECT
        except Exception:
            log.exception("queue %s: attempt %d of a job failed", job.queue, job.attempt)
            return RELEASE
        except BaseException as failure:  # noqa: BLE001 - such as sys.exit(), which `run` raises
            self._fail(failure)
            return RELEASE
        return ACCEPT
