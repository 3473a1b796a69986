"""The benchmark's scenarios. Each prepares a broker, and yields a function that measures one round."""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from sprawl.base.wire.produce_window import ACTIVITY_SECONDS
from tools.bench.contenders import Contender
from tools.bench.jvm import CompilerWatch
from tools.bench.replay.client import ReplayLoad, ReplayResult, replay
from tools.bench.replay.volume import disk_writes
from tools.harness.server import family

Figures = dict[str, float]
Round = Callable[[float], Figures]
"""Measures for the given number of seconds."""

STEADY: Final = ReplayLoad(batch_bytes=1000, batches_per_request=48, producers=8)
SMALL_BATCHES: Final = ReplayLoad(batch_bytes=1000, batches_per_request=12, producers=8, consumers=4)
"""Records with keys from Java producers: one record per batch, and a batch for each of several partitions."""
FULL_BATCHES: Final = ReplayLoad(batch_bytes=16_000, batches_per_request=60, producers=8)
"""Java producers with a backlog, and the default `batch.size` and `max.request.size`."""
QUIET: Final = ReplayLoad(batch_bytes=200, batches_per_request=1, producers=1, bytes_per_second=5000)
IMPORT: Final = ReplayLoad(batch_bytes=1_000_000, batches_per_request=1, producers=1, in_flight=32)
"""librdkafka's defaults."""
_STATE_UPDATES: Final = replace(FULL_BATCHES, batches_per_request=1, producers=1, bytes_per_second=10e6)
_PARTITIONS: Final = 96
_LEAD_IN_SECONDS: Final = 5.0
_BOUNDED: Final = {"segment.bytes": str(8 << 20), "retention.bytes": "1", "file.delete.delay.ms": "0"}
"""Keeps a saturating load within the volume's size."""
_BOUNDED_CONSUMED: Final = _BOUNDED | {"retention.bytes": str(4 << 20)}
"""Keeps a segment that has just rolled until the consumers have read its end."""
_BOUNDED_IMPORT: Final = _BOUNDED | {"segment.bytes": str(64 << 20)}


@dataclass(frozen=True, slots=True)
class ReplayTarget:
    """A broker or cluster under test."""

    broker: Contender
    replicas: int
    bytes_per_second: float
    """The rate of scenarios that do not saturate the broker."""

    def topic(self, partitions: int, config: dict[str, str] | None = None) -> AbstractContextManager[str]:
        return self.broker.topic(partitions, self.replicas, config)

    def replay(self, topic: str, load: ReplayLoad, seconds: float, lead_in: float = 0.0) -> ReplayResult:
        return replay(self.broker.server.port, topic, load, seconds, lead_in)

    @contextmanager
    def in_background(self, topic: str, load: ReplayLoad, seconds: float) -> Iterator[Future[ReplayResult]]:
        """Replays in another process, which does not delay the measuring client."""
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
            result = pool.submit(replay, self.broker.server.port, topic, load, seconds)
            yield result
            result.result()

    def flush(self) -> None:
        """Writes the page cache to the disk, so that no round pays for the one before."""
        subprocess.run(["sync", "--file-system", self.broker.server.directory], check=True)

    def measure(self, topic: str, load: ReplayLoad, seconds: float) -> Figures:
        """Disk writes and CPU time include the lead-in, and the writes include what is dirty at the end."""
        self.flush()
        compilers = CompilerWatch(self.broker.server.pids)
        compilers.compiling_part()
        (requests, written), cpu, began = disk_writes(self.broker.server.directory), self.broker.cpu(), time.monotonic()
        result = self.replay(topic, load, seconds, _LEAD_IN_SECONDS)
        cpu, elapsed = self.broker.cpu() - cpu, time.monotonic() - began
        self.flush()
        requests_after, written_after = disk_writes(self.broker.server.directory)
        produced = result.produced_bytes / result.seconds * (result.seconds + _LEAD_IN_SECONDS)
        figures = {"MB/s": result.megabytes_per_second}
        if load.consumers:
            figures["consumed MB/s"] = result.consumed_bytes / result.seconds / 1e6
        return figures | {
            **_latency(result),
            "bytes written per byte stored": (written_after - written) / produced / self.replicas,
            "write IOPS": (requests_after - requests) / elapsed,
            "broker cores": cpu / elapsed,
            "JIT compilers, % of broker CPU": 100 * compilers.compiling_part(),
            "client cores": result.client_cpu_seconds / result.seconds,
        }


def _latency(result: ReplayResult, label: str = "") -> Figures:
    ascending = sorted(result.latencies)
    return {f"{label}p{percent} ms": ascending[len(ascending) * percent // 100] * 1000 for percent in (50, 99)}


@contextmanager
def partitions(target: ReplayTarget, count: int = _PARTITIONS) -> Iterator[Round]:
    """1 KB batches at the rate of --rate, spread over N partitions."""
    load = replace(STEADY, bytes_per_second=target.bytes_per_second)
    with target.topic(count) as topic:
        target.replay(topic, load, _LEAD_IN_SECONDS + count / 500)
        yield partial(target.measure, topic, load)


@contextmanager
def full_batches(target: ReplayTarget, per_request: int = FULL_BATCHES.batches_per_request) -> Iterator[Round]:
    """As many 16 KB batches as the broker accepts, N in each request."""
    with target.topic(_PARTITIONS, _BOUNDED) as topic:
        yield partial(target.measure, topic, replace(FULL_BATCHES, batches_per_request=per_request))


@contextmanager
def small_batches(target: ReplayTarget, per_request: int = SMALL_BATCHES.batches_per_request) -> Iterator[Round]:
    """As many 1 KB batches as all brokers together can accept and deliver on one core, N in each request."""
    cores = sorted(os.sched_getaffinity(0))

    def measure(seconds: float) -> Figures:
        _pin(target.broker.server.pids, cores[-1:], cores[:-1])
        try:
            return target.measure(topic, replace(SMALL_BATCHES, batches_per_request=per_request), seconds)
        finally:
            _pin(target.broker.server.pids, cores, cores)

    with target.topic(_PARTITIONS, _BOUNDED_CONSUMED) as topic:
        yield measure


def _pin(brokers: Sequence[int], broker_cores: Sequence[int], client_cores: Sequence[int]) -> None:
    for process in family(*brokers):
        for thread in process.threads():
            with suppress(ProcessLookupError):  # the thread has ended
                os.sched_setaffinity(thread.id, broker_cores)
    os.sched_setaffinity(0, client_cores)


@contextmanager
def imports(target: ReplayTarget, count: int = 1) -> Iterator[Round]:
    """A quiet producer during N concurrent imports. Each also runs alone, for a quarter of the time."""
    load = replace(IMPORT, producers=count)

    def measure(seconds: float) -> Figures:
        time.sleep(ACTIVITY_SECONDS + 1)  # until the quiet producer of the last round no longer counts
        lone = target.replay(archive, load, seconds / 4)
        target.flush()
        idle = target.replay(payments, QUIET, seconds / 4)
        with target.in_background(archive, load, seconds) as shared:
            beside = target.replay(payments, QUIET, seconds)
        target.flush()
        return {
            **_latency(idle, "quiet producer alone, "),
            **_latency(beside, "quiet producer during imports, "),
            "imports alone, MB/s": lone.megabytes_per_second,
            "imports with the quiet producer, MB/s": shared.result().megabytes_per_second,
        }

    with target.topic(1) as payments, target.topic(12, _BOUNDED_IMPORT) as archive:
        yield measure


@contextmanager
def background(target: ReplayTarget, count: int = 1000) -> Iterator[Round]:
    """A quiet producer while topics with N partitions are created, written once and deleted, and during compaction."""
    compacted = {"cleanup.policy": "compact", "segment.bytes": str(32 << 20), "file.delete.delay.ms": "0"}

    def churn(seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            with target.topic(count, {"file.delete.delay.ms": "0"}) as wide:
                target.replay(wide, replace(QUIET, batches_per_request=count, bytes_per_second=1), 0.1)

    def measure(seconds: float) -> Figures:
        figures = _latency(target.replay(payments, QUIET, seconds / 2), "quiet producer alone, ")
        with target.in_background(payments, QUIET, seconds) as quiet:
            churn(seconds)
        figures |= _latency(quiet.result(), "while partitions are created and deleted, ")
        with target.topic(4, compacted) as state, target.in_background(state, _STATE_UPDATES, seconds / 2):
            figures |= _latency(target.replay(payments, QUIET, seconds / 2), "while a topic is compacted, ")
        return figures

    with target.topic(1) as payments:
        yield measure


SCENARIOS: Final[dict[str, Callable[..., AbstractContextManager[Round]]]] = {
    "partitions": partitions,
    "imports": imports,
    "background": background,
    "full-batches": full_batches,
    "small-batches": small_batches,
}
