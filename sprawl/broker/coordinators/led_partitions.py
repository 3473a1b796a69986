"""The partitions of one internal topic that a broker leads, and the task that serves each.

`lead` and `resign` follow leadership changes. `shard_of` returns the shard of a key, or raises the reason why there is
none. This object owns the tasks, including the periodic work on shards (`Sweep`), and `stop` cancels them.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import count
from typing import Final

from sprawl.base.runtime.tasks import restarting
from sprawl.broker.coordinators.shard import CoordinatorShard, MakeShard
from sprawl.broker.coordinators.writer import REPLAY_COST, CoordinatorWriter, client_error
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.partitions.leader_proof import LeaderProof
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)

LOAD_HOLD_SECONDS: Final = 3.0
"""Time from the start of a load during which requests wait for it. Later ones get COORDINATOR_LOAD_IN_PROGRESS."""


@dataclass(frozen=True, slots=True)
class Sweep[ShardT: CoordinatorShard]:
    """Periodic work on every loaded shard, such as the expiry of offsets."""

    name: str
    interval_ms: int
    action: Callable[[ShardT], Awaitable[None]]
    """May raise `ApiError`; the next sweep tries again."""
    deletes_state: bool = True
    """True if the sweep deletes old state. Such a sweep waits while the node's clock is in doubt."""


class LedPartitions[ShardT: CoordinatorShard]:
    def __init__(
        self,
        settings: CoordinatorTopicSettings,
        log: KeyedLog,
        make_shard: MakeShard[ShardT],
        partition_count: Callable[[], int | None],
        sweeps: Sequence[Sweep[ShardT]] = (),
        *,
        clock_in_doubt: Callable[[], bool],
    ) -> None:
        """Starts with no partitions. `partition_count` returns None while the topic does not exist."""
        self._settings = settings
        self._log = log
        self._make_shard = make_shard
        self._partition_count = partition_count
        self._sweeps = sweeps
        self._clock_in_doubt = clock_in_doubt
        self._led: dict[int, LedPartition[ShardT]] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._sweepers: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Starts the periodic work."""
        for sweep in self._sweeps:
            self._sweepers.append(restarting(partial(self._run_sweep, sweep), f"{self._settings.topic}: {sweep.name}"))

    async def stop(self) -> None:
        """Ends all tasks. Waiting requests get NOT_COORDINATOR."""
        tasks = [*self._sweepers, *self._tasks.values()]
        self._led.clear()
        self._tasks.clear()
        self._sweepers.clear()
        for task in tasks:
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                log.error("%s: a task had failed before shutdown", self._settings.topic, exc_info=result)

    # Leadership

    def follow(self, led: Mapping[int, int]) -> None:
        """Leads exactly these partitions, given with their leader epochs, and resigns from all others."""
        for partition in set(self._led) - set(led):
            self.resign(partition)
        for partition, epoch in led.items():
            self.lead(partition, epoch)

    def lead(self, partition: int, epoch: int) -> None:
        """Starts loading the partition, which this node leads in this epoch."""
        current = self._led.get(partition)
        if current is None or current.epoch < epoch:
            self._load(partition, epoch)

    def reload(self, partition: int) -> None:
        """Drops the state and fails waiting requests while the leadership is uncertain.

        The state is reloaded once the leadership is confirmed, because the failed writes may have been committed by
        then.
        """
        current = self._led.get(partition)
        if current is not None:
            self._load(partition, current.epoch)

    def _load(self, partition: int, epoch: int) -> None:
        previous_task = self._tasks.get(partition)
        led = self._led[partition] = LedPartition(self._settings, self._log, self._make_shard, partition, epoch)
        self._tasks[partition] = asyncio.create_task(self._serve(led, previous_task), name=f"coordinator of {led.name}")
        self._tasks[partition].add_done_callback(lambda _: led.hold_ended.set())

    def resign(self, partition: int) -> None:
        """Stops serving a partition that another node leads or that was deleted."""
        if self._led.pop(partition, None) is not None:
            self._tasks[partition].cancel()

    async def _serve(self, led: LedPartition[ShardT], previous_task: asyncio.Task[None] | None) -> None:
        if previous_task is not None:
            previous_task.cancel()
            await asyncio.wait({previous_task})
        for attempt in count():
            try:
                await led.run(is_reload=attempt > 0)
            except Exception:
                # A bug in one group or transaction must not end the service of all others in the partition.
                log.exception("%s: coordinator failed, reloading its state from the log", led.name)
            await sleep(self._settings.load_retry_ms / 1000)

    # Shards

    def partition_of(self, key: str) -> int | None:
        """Returns the key's partition, or None while the topic does not exist."""
        partitions = self._partition_count()
        return None if partitions is None else partition_of(key, partitions)

    def leads(self, key: str) -> bool:
        return self.partition_of(key) in self._led

    def shard_of(self, key: str) -> ShardT:
        """Returns the shard that coordinates the key. Raises `ApiError`."""
        partition = self.partition_of(key)
        if partition is None:
            message = f"{self._settings.topic} does not exist yet: find the coordinator first"
            raise ApiError(ErrorCode.NOT_COORDINATOR, message)
        return self.shard(partition)

    def shard(self, partition: int) -> ShardT:
        """Returns a partition's shard. Raises `ApiError` if this broker is not the leader or is still loading it."""
        led, topic = self._led.get(partition), self._settings.topic
        if led is None:
            message = f"{topic}-{partition} is not led by this broker: find the coordinator again"
            raise ApiError(ErrorCode.NOT_COORDINATOR, message)
        # The replica loses its confirmed leadership a few iterations before its shard is dropped.
        self._proof(partition)
        if led.shard is None:
            raise ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, f"{topic}-{partition} is still loading: try again")
        return led.shard

    def proofs(self, keys: Iterable[str] | None) -> list[LeaderProof]:
        """Starts leadership proofs for a request's keys, or for all led partitions if they are None.

        Keys that `shard_of` rejects need no proof.
        """
        proofs = []
        for partition in self._led if keys is None else {self.partition_of(key) for key in keys}:
            if partition in self._led:
                with suppress(ApiError):
                    proofs.append(self._proof(partition))
        return proofs

    def _proof(self, partition: int) -> LeaderProof:
        """Returns the proof of leadership for a partition. Raises `ApiError`."""
        try:
            return self._log.proof(partition)
        except ApiError as error:
            raise client_error(error) from None

    def find(self, partition: int) -> LedPartition[ShardT] | None:
        return self._led.get(partition)

    def all_led(self) -> tuple[LedPartition[ShardT], ...]:
        """Returns all led partitions, including those that are loading."""
        return tuple(self._led.values())

    def loaded(self) -> Iterator[tuple[LedPartition[ShardT], ShardT]]:
        for led in self.all_led():
            if led.shard is not None:
                yield led, led.shard

    # Periodic work

    async def _run_sweep(self, sweep: Sweep[ShardT]) -> None:
        while True:
            await sleep(sweep.interval_ms / 1000)
            if sweep.deletes_state and self._clock_in_doubt():
                continue
            for led, shard in self.loaded():
                try:
                    await sweep.action(shard)
                except ApiError as error:
                    log.warning("%s: %s failed, retrying later: %s", led.name, sweep.name, error.message)


_CACHED_KEYS: Final = 4096
_MAX_CACHED_KEY_LENGTH: Final = 256
"""Maximum length of a cached key, because clients choose the keys."""


def java_hash(text: str) -> int:
    """Java's `String.hashCode`: over UTF-16 code units, as a signed 32-bit integer."""
    value = 0
    encoded = text.encode("utf-16-be", "surrogatepass")
    for high, low in zip(encoded[::2], encoded[1::2], strict=True):
        value = (31 * value + (high << 8 | low)) & 0xFFFFFFFF
    return value - (1 << 32) if value >= 1 << 31 else value


def partition_of(key: str, partitions: int) -> int:
    """Returns the partition of a key. Kafka computes the same, so a log can move between Kafka and Sprawl.

    Every heartbeat and commit needs it, and without the cache it takes 12 us for a 25-character group ID.
    """
    return (
        _cached_partition_of(key, partitions) if len(key) <= _MAX_CACHED_KEY_LENGTH else _partition_of(key, partitions)
    )


def _partition_of(key: str, partitions: int) -> int:
    hashed = java_hash(key)
    return (0 if hashed == -(1 << 31) else abs(hashed)) % partitions


_cached_partition_of: Final = lru_cache(maxsize=_CACHED_KEYS)(_partition_of)


@dataclass(frozen=True, slots=True)
class CoordinatorTopicSettings:
    """The settings of an internal topic whose partition leaders are coordinators."""

    topic: str
    partitions: int
    """Partitions of the topic when it is created."""
    replication_factor: int
    config: Mapping[str, str]
    """Settings of the topic when it is created."""
    snapshot_bytes: int = 256 * 1024
    """Minimum growth of a partition's replay cost between two snapshots, which is 400 to 800 small records."""
    load_retry_ms: int = 1_000


_STEP_BYTES: Final = 16 * 1024
"""Replay cost of one loading step, which takes about a millisecond."""


class LedPartition[ShardT: CoordinatorShard]:
    """One partition that this node leads in one leader epoch: loads its shard, then runs its writer.

    Loading replays the log from its latest snapshot in short steps, so that other requests are served meanwhile.
    """

    def __init__(
        self,
        settings: CoordinatorTopicSettings,
        log: KeyedLog,
        make_shard: MakeShard[ShardT],
        partition: int,
        epoch: int,
    ) -> None:
        self.partition: Final = partition
        self.epoch: Final = epoch
        self.name: Final = f"{settings.topic}-{partition}"
        self._settings = settings
        self._log = log
        self._make_shard = make_shard
        self.shard: ShardT | None = None
        """None while the partition is loading."""
        self.hold_ended: Final = asyncio.Event()
        """Set once requests stop waiting, because the first load has completed, failed or taken too long."""

    async def run(self, *, is_reload: bool) -> None:
        """Loads the partition, then serves it until cancelled.

        `is_reload` is True if an earlier run in this epoch has failed.
        """
        writer = CoordinatorWriter(
            self._log, self._settings.topic, self.partition, self.epoch, self._settings.snapshot_bytes
        )
        shard: ShardT | None = None
        hold_timer = asyncio.get_running_loop().call_later(LOAD_HOLD_SECONDS, self.hold_ended.set)
        try:
            shard, cost = await self._load(writer, is_reload=is_reload)
            await shard.loaded()
            self.shard = shard
            self.hold_ended.set()
            await writer.run(shard.snapshot, cost)
        finally:
            hold_timer.cancel()
            self.hold_ended.set()
            self.shard = None
            error = ApiError(
                ErrorCode.NOT_COORDINATOR, f"{self.name} is no longer led by this broker: find the coordinator again"
            )
            if shard is not None:
                shard.end(error)
            writer.close(error)

    async def _load(self, writer: CoordinatorWriter, *, is_reload: bool) -> tuple[ShardT, int]:
        """Returns the shard and the replay cost of its records. Retries until the partition can be read."""
        while True:
            shard, total_cost, skipped, step_cost = self._make_shard(writer), 0, 0, 0
            try:
                if is_reload:
                    await self._log.until_committed(self.partition)  # the failed run's last appends may be in flight
                async for record in self._log.load(self.partition):
                    record_cost = len(record.key) + len(record.value or b"") + REPLAY_COST
                    total_cost += record_cost
                    skipped += not shard.replay(record)
                    step_cost += record_cost
                    if step_cost > _STEP_BYTES:
                        step_cost = 0
                        await sleep(0)
            except ApiError as error:
                self.hold_ended.set()
                retry_ms = self._settings.load_retry_ms
                log.warning("%s: loading failed, retrying in %d ms: %s", self.name, retry_ms, error.message)
                await sleep(retry_ms / 1000)
                continue
            if skipped:
                log.warning("%s: skipped %d damaged or unknown records", self.name, skipped)
            return shard, total_cost
