"""Runs HTTP workers on a queue of a simulated cluster, and checks the guarantees of queues.

1. While its lock holds, a job has one owner, and no later job of its key runs. No retry comes before its time.
2. Every job ends as accepted or as a dead letter.
3. Jobs in backoff delay only their own keys.

The brokers need `serving_http` and `HTTP_SETTINGS`.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from math import inf
from typing import Any, Final

from sprawl_protocol.messages import (
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
)
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.http_api import send_request
from tools.simulate.reading import read_log

QUEUE: Final = "jobs"
LETTERS: Final = "dlq.jobs"
LOCK_SECONDS: Final = 15
MAX_LOCKS: Final = 100
DELIVERY_LIMIT: Final = 5
TOPIC_RESOURCE: Final = 2
_GROUP_RESOURCE: Final = 32
_RETRY_SECONDS: Final = 40
_OUTAGE_SECONDS: Final = 12 * 3_600
_RECEIVE_SECONDS: Final = 8.0
_ACKNOWLEDGE_SECONDS: Final = 2.0
_FINISH_SECONDS: Final = 90


class JobKind(Enum):
    SHORT = auto()
    LONG = auto()
    """Takes several lock durations."""
    RETRIED = auto()
    """Fails once, and chooses the time of its retry."""
    RETURNED = auto()
    """Is returned more often than the delivery limit, without using an attempt."""
    POISON = auto()
    """Is rejected."""
    BLOCKED = auto()
    """Stays in backoff for longer than any test."""


@dataclass(eq=False, slots=True)
class SimulatedJob:
    kind: JobKind
    key: str
    runs: int = 0
    owned_until: float = -inf
    """The time until which a worker is sure of its lock."""
    not_before: float = -inf
    is_ending: bool = False
    """True once a worker has begun to accept or reject the job."""


@dataclass(slots=True)
class SimulatedJobQueue:
    cluster: SimulatedCluster
    jobs: list[SimulatedJob] = field(default_factory=list)
    """By value, in the order of their offsets."""

    @property
    def links(self) -> ClientLinks:
        return ClientLinks(self.cluster.world.driver.runtime, [member.name for member in self.cluster.members.values()])

    @property
    def _now(self) -> float:
        return self.cluster.world.now

    async def create(self, order: str) -> None:
        replicas = len(self.cluster.members)
        for topic, settings in ((QUEUE, {}), (LETTERS, {"errors.deadletterqueue.group.enable": "true"})):
            await create(self.links, topic=topic, partitions=1, replicas=replicas, min_isr=None, settings=settings)
        settings = {
            "share.auto.offset.reset": "earliest",
            "share.key.order.mode": order,
            "share.release.backoff.mode": "exponential",
            "share.record.lock.duration.ms": str(LOCK_SECONDS * 1000),
            "share.partition.max.record.locks": str(MAX_LOCKS),
            "share.delivery.count.limit": str(DELIVERY_LIMIT),
            "errors.deadletterqueue.topic.name": LETTERS,
            "errors.deadletterqueue.copy.record.enable": "true",
        }
        await self.configure(_GROUP_RESOURCE, QUEUE, settings)

    async def configure(self, resource_type: int, name: str, settings: Mapping[str, str]) -> None:
        configs = [
            IncrementalAlterConfigsRequestAlterableConfig(name=key, value=value) for key, value in settings.items()
        ]
        resource = IncrementalAlterConfigsRequestAlterConfigsResource(
            resource_type=resource_type, resource_name=name, configs=configs
        )
        request = IncrementalAlterConfigsRequest(resources=[resource])
        answer = await (await self.links.any()).request(request, expect=IncrementalAlterConfigsResponse)
        assert not answer.responses[0].error_code, answer
        await asyncio.sleep(1)  # all brokers apply the change

    async def add(self, jobs: Iterable[tuple[JobKind, str]]) -> None:
        """Produces jobs, each with its key. Call it only while the cluster is healthy."""
        first = len(self.jobs)
        self.jobs += [SimulatedJob(kind, key) for kind, key in jobs]
        records = [{"key": job.key, "value": str(value)} for value, job in enumerate(self.jobs[first:], first)]
        status, answer = await self.call(f"/v1/topics/{QUEUE}/records", {"records": records})
        assert status == 200, answer

    async def call(self, target: str, body: object = None, seconds: float = _RECEIVE_SECONDS) -> tuple[int, Any]:
        """Sends a request to a random broker. The status is 0 without a response."""
        runtime = self.cluster.world.driver.runtime
        name = runtime.rng.choice([member.name for member in self.cluster.members.values()])
        with suppress(OSError, TimeoutError, IndexError):  # an empty response has no status
            async with asyncio.timeout(seconds):
                exchange = await send_request(runtime, name, target, body)
                try:
                    status, text = await exchange.response()
                finally:
                    exchange.transport.close()
                return status, json.loads(text)
        return 0, None

    # Workers

    async def work(self, *, is_ordered: bool) -> None:
        """Receives and runs jobs until it is cancelled. Raises `HistoryError`."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                sent = self._now
                body = {"topics": [QUEUE], "max": 50, "wait_ms": 1_000}
                status, answer = await self.call(f"/v1/groups/{QUEUE}/receive", body)
                for record in answer["records"] if status == 200 else ():
                    job = self._received(int(record["value"]), sent, is_ordered=is_ordered)
                    tasks.create_task(self._run(job, record["receipt"]))
                await asyncio.sleep(0.2)

    def _received(self, value: int, sent: float, *, is_ordered: bool) -> SimulatedJob:
        job = self.jobs[value]
        if self._now < job.owned_until:
            raise HistoryError(f"job {value} has two owners")
        if self._now < job.not_before:
            raise HistoryError(f"job {value} was retried {job.not_before - self._now:.0f} s early")
        if is_ordered and any(other.key == job.key and not other.is_ending for other in self.jobs[:value]):
            raise HistoryError(f"job {value} runs before an earlier job of its key has ended")
        job.runs += 1
        job.owned_until = sent + LOCK_SECONDS
        return job

    async def _run(self, job: SimulatedJob, receipt: str) -> None:
        end = self._now + (4 * LOCK_SECONDS if job.kind is JobKind.LONG else 0)
        while self._now < end:
            await asyncio.sleep(LOCK_SECONDS / 3)
            status, sent = await self._acknowledge({"renew": [receipt]})
            if status != 200:
                raise HistoryError(f"a worker that kept renewing has lost job {self.jobs.index(job)}")
            job.owned_until = sent + LOCK_SECONDS

        job.owned_until = -inf
        runs, began = job.runs, self._now
        if job.kind is JobKind.BLOCKED or (job.kind is JobKind.RETRIED and runs == 1):
            seconds = _OUTAGE_SECONDS if job.kind is JobKind.BLOCKED else _RETRY_SECONDS
            status, _ = await self._acknowledge({"retry": [{"receipt": receipt, "delay_ms": seconds * 1000}]})
            if status == 200:
                job.not_before = began + seconds - 1  # the brokers' clocks differ slightly
        elif job.kind is JobKind.RETURNED and runs <= DELIVERY_LIMIT:
            await self._acknowledge({"retry": [{"receipt": receipt, "count_attempt": False}]})
        else:
            job.is_ending = True
            await self._acknowledge({"reject" if job.kind is JobKind.POISON else "accept": [receipt]})

    async def _acknowledge(self, body: object) -> tuple[int, float]:
        """Repeats a request until its outcome is known. Returns the status, and the time of the last attempt."""
        while True:
            sent = self._now
            status, answer = await self.call(f"/v1/groups/{QUEUE}/acknowledge", body, _ACKNOWLEDGE_SECONDS)
            if status in (200, 409):
                return status, sent
            assert status in (0, 503, 504), answer
            await asyncio.sleep(0.5)

    # Checks

    async def until(self, goal: str, holds: Callable[[], object]) -> None:
        """Waits for a condition. Raises `HistoryError`."""
        deadline = self._now + _FINISH_SECONDS
        while not holds():
            if self._now > deadline:
                raise HistoryError(f"not within {_FINISH_SECONDS} s: {goal}")
            await asyncio.sleep(0.5)

    async def finish(self) -> None:
        """Waits until all jobs but the blocked ones have ended, and checks the dead letters. Raises `HistoryError`."""
        healthy = [job for job in self.jobs if job.kind is not JobKind.BLOCKED]
        await self.until("all healthy jobs end", lambda: all(job.is_ending for job in healthy))
        await asyncio.sleep(2 * LOCK_SECONDS)
        letters = {int(value) for value in (await read_log(self.links, LETTERS)).values()}
        rejected = {value for value, job in enumerate(self.jobs) if job.kind is JobKind.POISON}
        if letters != rejected:
            raise HistoryError(f"jobs {sorted(rejected)} were rejected, but the dead letters are {sorted(letters)}")
        if repeated := [self.jobs.index(job) for job in healthy if job.kind in _RUN_ONCE and job.runs > 1]:
            raise HistoryError(f"jobs {repeated} ran more than once")


_RUN_ONCE: Final = (JobKind.SHORT, JobKind.LONG, JobKind.POISON)
