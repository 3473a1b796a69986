"""A job queue, as applications use it."""

from __future__ import annotations

import base64
import math
import threading
import uuid
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any, Final, Self

from sprawl_worker.brokers import BrokerClient, BrokersUnavailable, SprawlError, in_path
from sprawl_worker.consumer import Job
from sprawl_worker.worker_loop import WorkerLoop, delay_seconds

_RESPONSE_SECONDS: Final = 15.0

Content = str | bytes


class Queue:
    """Methods raise `SprawlError`. They retry for `timeout` seconds, so a lost response can duplicate a job."""

    def __init__(self, url: str | BrokerClient, name: str, *, timeout: float = 30.0) -> None:
        """`url` lists the brokers' HTTP addresses, as in `sprawls://user:password@first:9644,second:9644`."""
        self.name = name
        self._brokers = BrokerClient(url) if isinstance(url, str) else url
        self._timeout = timeout

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._brokers.close()

    def create(self, settings: Mapping[str, str] | None = None) -> None:
        """Creates the queue unless it exists, and applies these group settings."""
        self._request("POST", "/v1/queues", {"name": self.name, "configs": dict(settings or {})})

    def send(self, value: Content, *, key: Content | None = None, headers: Mapping[str, Content] | None = None) -> None:
        """Adds a job, and returns once it is replicated. Jobs with the same key run one at a time, in order."""
        self._produce(self.name, key, value, headers or {})

    def schedule(
        self,
        value: Content,
        when: float | timedelta | datetime,
        *,
        id: str | None = None,
        headers: Mapping[str, Content] | None = None,
    ) -> str:
        """Adds a job that is due after some seconds or at a time, and returns its ID, which is also its key.

        It replaces a waiting job with the same ID.
        """
        if isinstance(when, datetime):
            due = {"deliverAt": str(math.ceil(when.timestamp() * 1000))}
        else:
            due = {"deliverAfter": str(math.ceil(delay_seconds(when) * 1000))}
        key = uuid.uuid4().hex if id is None else id
        self._produce(f"{self.name}.later", key, value, {**(headers or {}), **due})
        return key

    def cancel(self, id: str) -> None:
        """Cancels a scheduled job, unless it is already due."""
        self._produce(f"{self.name}.later", id, None, {})

    def size(self) -> int:
        """Returns the number of jobs that are due and unfinished."""
        lags = [row["lag"] for row in self._request("GET", f"/v1/groups/{in_path(self.name)}/lag")]
        if None in lags:
            raise BrokersUnavailable(f"the size of queue {self.name} is unknown, because a leader does not respond")
        return int(sum(lags))

    def purge(self) -> int:
        """Deletes all jobs, including scheduled ones. Returns the number of those that were due."""
        return int(self._request("DELETE", f"/v1/queues/{in_path(self.name)}/jobs")["jobs"])

    def work(
        self,
        handler: Callable[[Job], object],
        *,
        threads: int = 1,
        stop: threading.Event | None = None,
        idle_timeout: float = math.inf,
    ) -> None:
        """Calls `handler` for each job, in up to `threads` threads, and renews the job's lock until it returns.

        An exception retries the job after the queue's backoff; see also `Retry` and `Reject`. The worker finishes its
        running jobs and returns after SIGTERM or SIGINT, once `stop` is set, or after `idle_timeout` seconds without
        a job.
        """
        if threads < 1 or idle_timeout <= 0:
            raise ValueError("threads and idle_timeout must be above 0")
        try:
            loop = WorkerLoop(self._brokers, handler, threads)
            loop.run(self.name, stop or threading.Event(), idle_timeout, self._timeout)
        finally:
            self._brokers.close()

    def _produce(self, topic: str, key: Content | None, value: Content | None, headers: Mapping[str, Content]) -> None:
        listed = [{"name": name, "value": _json_of(content)} for name, content in headers.items()]
        record = {"key": _json_of(key), "value": _json_of(value), "headers": listed}
        try:
            self._request("POST", f"/v1/topics/{in_path(topic)}/records", {"records": [record]})
        except SprawlError as problem:
            if problem.status != 404:
                raise
            step = f"Check the queue's name, or run `sprawl-admin queue create {self.name}`"
            raise SprawlError(f"{problem}. {step}", problem.status) from problem

    def _request(self, method: str, path: str, body: object = None) -> Any:
        return self._brokers.request(method, path, body, seconds=self._timeout, response_seconds=_RESPONSE_SECONDS)


def _json_of(content: Content | None) -> object:
    if content is None or isinstance(content, str):
        return content
    if not isinstance(content, bytes):
        raise TypeError(f"expected str or bytes, not {type(content).__name__}: serialize it, for example as JSON")
    return {"base64": base64.b64encode(content).decode()}
