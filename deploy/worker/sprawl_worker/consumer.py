"""Receives jobs in a thread, never more than the worker has room for, and keeps them locked until they finish."""

from __future__ import annotations

import base64
import logging
import math
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from sprawl_worker.brokers import BrokerClient, BrokersUnavailable, SprawlError, in_path
from sprawl_worker.locks import MAX_RECEIPTS, REJECT, JobOutcome, LockKeeper

log: Final = logging.getLogger("sprawl_worker")

_WAIT_MS: Final = 1000
"""Duration of a long poll. A stopping worker awaits its end, because the response may have jobs."""
_RESPONSE_SECONDS: Final = 20.0
_POLL_SECONDS: Final = 0.2
"""Interval for each empty queue of a worker with several, where a long poll would delay the others."""
_FAILURE_PAUSE_SECONDS: Final = 0.5
_LOG_SECONDS: Final = 30.0


@dataclass(frozen=True, slots=True)
class Job:
    queue: str
    key: bytes | None
    value: bytes
    headers: Mapping[str, bytes | None]
    attempt: int
    """1 for the first delivery."""
    receipt: str = field(repr=False)


class JobConsumer:
    def __init__(self, brokers: BrokerClient, deliver: Callable[[list[Job] | Exception], None], capacity: int) -> None:
        """Calls `deliver` from its thread, with at most `capacity` unfinished jobs in total.

        It retries all failures, but delivers the error and stops if a broker rejects a queue's first request.
        """
        self._brokers = brokers
        self._deliver = deliver
        self._capacity = capacity
        self._changed = threading.Condition()
        self._poll_at: dict[str, float] = {}
        """The subscribed queues."""
        self._keepers: dict[str, LockKeeper] = {}
        self._unfinished = 0
        self._is_stopped = False
        self._logged_at = -math.inf
        self._busy_at: float | None = None
        self.idle_seconds = 0.0
        """Time for which brokers have had no job for this idle worker."""
        self._thread = threading.Thread(target=self._run, name="sprawl consumer", daemon=True)
        self._thread.start()

    def subscribe(self, queue: str) -> None:
        with self._changed:
            self._poll_at[queue] = 0.0
            self._changed.notify()

    def unsubscribe(self, queue: str) -> None:
        with self._changed:
            self._poll_at.pop(queue, None)

    def set_capacity(self, capacity: int) -> None:
        with self._changed:
            self._capacity = capacity
            self._changed.notify()

    def finish(self, job: Job, outcome: JobOutcome) -> None:
        """Reports a job's outcome in the background."""
        self._keepers[job.queue].finish(job.receipt, outcome)
        with self._changed:
            self._unfinished -= 1
            self._changed.notify()

    def stop(self) -> None:
        """Sends no further request for jobs. Locks are still renewed."""
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    def close(self, seconds: float) -> None:
        """Returns unfinished jobs without using an attempt, and waits up to `seconds` for each confirmation."""
        self.stop()
        self._thread.join(seconds)
        for keeper in list(self._keepers.values()):
            keeper.close(seconds)

    def receive(self, queue: str, maximum: int, wait_ms: int) -> list[Job]:
        """Sends one request, and keeps its jobs locked. Raises `SprawlError`."""
        body = {"topics": [queue], "max": min(maximum, MAX_RECEIPTS), "wait_ms": wait_ms}
        path = f"/v1/groups/{in_path(queue)}/receive"
        answer = self._brokers.request("POST", path, body, seconds=0, response_seconds=_RESPONSE_SECONDS)
        jobs = [_job_of(queue, record) for record in answer["records"]]
        with self._changed:
            if queue not in self._keepers:
                self._keepers[queue] = LockKeeper(self._brokers, queue)
            self._unfinished += len(jobs)
            now = time.monotonic()
            if self._unfinished or answer["unavailable"] or self._busy_at is None:
                self._busy_at = now
            self.idle_seconds = now - self._busy_at
        if jobs:
            self._keepers[queue].hold([job.receipt for job in jobs], answer["lock_ms"])
        for record in answer["left_out"]:
            log.error("queue %s: job %d becomes a dead letter: %s", queue, record["offset"], record["problem"])
            self._keepers[queue].finish(record["receipt"], REJECT)
        return jobs

    def _run(self) -> None:
        try:
            while request := self._next_request():
                self._poll(*request)
        except Exception as problem:  # noqa: BLE001 - the thread's owner raises it
            self._deliver(problem)

    def _next_request(self) -> tuple[str, int, int] | None:
        """Waits for room, and returns the arguments of `receive` for the queue that has waited longest."""
        with self._changed:
            while not self._is_stopped:
                room = self._capacity - self._unfinished
                queue = min(self._poll_at, key=self._poll_at.__getitem__, default=None)
                if queue is None or room <= 0:
                    self._changed.wait()
                elif (pause := self._poll_at[queue] - time.monotonic()) > 0:
                    self._changed.wait(pause)
                else:
                    return queue, room, _WAIT_MS if len(self._poll_at) == 1 else 0
        return None

    def _poll(self, queue: str, room: int, wait_ms: int) -> None:
        try:
            jobs = self.receive(queue, room, wait_ms)
        except SprawlError as problem:
            if queue not in self._keepers and not isinstance(problem, BrokersUnavailable):
                raise
            if time.monotonic() >= self._logged_at + _LOG_SECONDS:
                self._logged_at = time.monotonic()
                log.warning("queue %s: retrying to receive jobs after: %s", queue, problem)
            self._busy_at = None
            pause = _FAILURE_PAUSE_SECONDS
        else:
            pause = 0.0 if jobs or wait_ms else _POLL_SECONDS
            if jobs:
                self._deliver(jobs)
        with self._changed:
            if queue in self._poll_at:
                self._poll_at[queue] = time.monotonic() + pause


def _job_of(queue: str, record: Mapping[str, Any]) -> Job:
    headers = {header["name"]: _bytes_of(header["value"]) for header in record["headers"]}
    value = _bytes_of(record["value"]) or b""
    return Job(queue, _bytes_of(record["key"]), value, headers, record["delivery_count"], record["receipt"])


def _bytes_of(content: str | Mapping[str, str] | None) -> bytes | None:
    if content is None:
        return None
    return content.encode() if isinstance(content, str) else base64.b64decode(content["base64"])
