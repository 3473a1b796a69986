"""The leader's side of a promotion, which holds new produce requests while a partition's home changes.

For the mirror partitions that this broker leads, it returns their end offsets once all in-sync replicas have caught up
with the source, or the reason why they have not. The controller then writes the new home (`promotion.py`).

Producers wait only once the mirror has caught up. The next leader epoch releases them regardless of the outcome,
because the controller changes the home only in the epoch in which they were held. If the controller does not respond in
time, the broker requests a new epoch, after which it can safely resume forwarding.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from typing import Final

from sprawl.base.client.topic_client import LATEST, Leader, error_code, offsets_of
from sprawl.base.contract.link_calls import NotReady, PreparePartitions, ReadyToPromote
from sprawl.base.runtime import Clock
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.watchers import FetchWait
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.link_settings import FORWARD
from sprawl.features.links.fetcher import MirrorPartition
from sprawl.features.links.follower import LinkFollower, RaiseEpochs
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.writes.forwarder import WriteForwarder
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

HOLD_SECONDS: Final = 5.0
"""The maximum time for which produce requests are held."""
_BACKOFF_SECONDS: Final = 0.5


class _NotReadyError(Exception):
    """The partition cannot be promoted now."""


class PromotingLeader:
    def __init__(
        self,
        source: SourceCluster,
        follower: LinkFollower,
        forwarder: WriteForwarder,
        raise_epochs: RaiseEpochs,
        clock: Clock,
    ) -> None:
        self._source = source
        self._follower = follower
        self._forwarder = forwarder
        self._raise_epochs = raise_epochs
        self._clock = clock
        self._hold_timeouts: set[asyncio.Task[None]] = set()

    async def prepare(self, key: TopicIdPartition, question: PreparePartitions) -> ReadyToPromote | NotReady:
        """Waits until all in-sync replicas have the source's records. Holds producers if requested."""
        mirror = self._follower.mirrors.get(key)
        if mirror is None or not mirror.partition.leading:
            return NotReady("its leader is not fetching from the source")
        partition = mirror.partition
        leader_epoch = partition.leader_epoch
        try:
            async with asyncio.timeout(HOLD_SECONDS):
                end = await self._catch_up(key, mirror)
            async with asyncio.timeout(HOLD_SECONDS):
                await self._forwarder.latest_answered(partition)
            await self._check(mirror, question, end)
            if question.hold:
                self.hold(key, partition)
                leader_epoch = partition.leader_epoch
                async with asyncio.timeout(HOLD_SECONDS):
                    await self._forwarder.answered(partition)
                    last = await self._catch_up(key, mirror)
                    if self._source.settings.writes == FORWARD and not question.force:
                        await self._check_end(key, partition, last)
                await self._check(mirror, question, end := last)
        except _NotReadyError as reason:
            return NotReady(str(reason), tuple(partition.log.producers.unstable.open))
        except TimeoutError:
            lag = max(mirror.source_end - partition.high_watermark, 0)
            missing = f"{lag} records are still missing on in-sync replicas here" if lag else "the source is slow"
            why = mirror.problem or missing
            return NotReady(f"the mirror did not catch up within {HOLD_SECONDS:g} s: {why}")
        transactional = any(producer.coordinator_epoch >= 0 for _, producer in partition.log.producers.items())
        return ReadyToPromote(leader_epoch, end, transactional)

    async def close(self) -> None:
        await cancel_all(self._hold_timeouts)

    def hold(self, key: TopicIdPartition, partition: Partition) -> None:
        """Holds new produce requests until the next leader epoch, which comes soon."""
        self._forwarder.hold(partition)
        watch = asyncio.create_task(self._end_hold(key, partition), name=f"promotion of {partition}")
        self._hold_timeouts.add(watch)
        watch.add_done_callback(self._hold_timeouts.discard)

    async def _end_hold(self, key: TopicIdPartition, partition: Partition) -> None:
        """Begins a new leader epoch if the controller has not done so in time."""
        await sleep(HOLD_SECONDS)
        reason = ""
        while self._forwarder.holds(partition):
            try:
                await self._raise_epochs({key: partition.leader_epoch + 1})
            except (ApiError, ClientError) as problem:
                if reason != str(problem):
                    log.warning(
                        "%s: producers are still waiting for a new leader epoch, retrying: %s", partition, problem
                    )
                reason = str(problem)
            await sleep(_BACKOFF_SECONDS)

    async def _catch_up(self, key: TopicIdPartition, mirror: MirrorPartition) -> int:
        """Waits until all in-sync replicas have what the source has now. Returns the high watermark."""
        partition = mirror.partition
        end = await self._source_end(key, partition)
        mirror.arrivals.record_end(end, self._clock.monotonic())
        with FetchWait([partition.watchers]) as more:
            while partition.high_watermark < end:
                await more.within(_BACKOFF_SECONDS)
        return partition.high_watermark

    async def _source_end(self, key: TopicIdPartition, partition: Partition) -> int:
        """Returns the source's end offset, retrying while the source's leader changes. Raises `_NotReadyError`."""
        place = partition.topic, partition.index
        while True:
            broker = self._follower.broker_of(key)
            leaders = {place: Leader(-1 if broker is None else broker)}
            latest = (await offsets_of(self._source, leaders, LATEST, unless=(ClientError,)))[place]
            error = error_code(latest.error_code)
            if not error:
                return latest.offset
            if not error.retriable:
                raise _NotReadyError(f"the source did not report its end offset: {error.name}")
            self._follower.schedule_lookup(key)
            await sleep(_BACKOFF_SECONDS)

    async def _check_end(self, key: TopicIdPartition, partition: Partition, end: int) -> None:
        """Confirms that the source's log ends at `end`.

        Raises `_NotReadyError` if the source may still commit more records, which would make a rollback impossible.
        """
        broker = self._follower.broker_of(key)
        try:
            if broker is not None and await self._source.ends_at((partition.topic, partition.index), broker, end):
                return
        except (ApiError, ClientError) as problem:
            raise _NotReadyError(f"the source did not confirm that it ends at offset {end}: {problem}") from None
        raise _NotReadyError(
            f"the source may have records from offset {end} onward: they are not committed yet, or a producer still "
            "writes there. Try again"
        )

    async def _check(self, mirror: MirrorPartition, question: PreparePartitions, end: int) -> None:
        """Checks that no transaction is open, and that the source has been quiet for long enough.

        Raises `_NotReadyError`.
        """
        partition = mirror.partition
        quiet = question.quiet
        if partition.last_stable_offset < partition.high_watermark and not question.force:
            raise _NotReadyError(f"a transaction is open from offset {partition.last_stable_offset} onward")
        if not quiet:
            return
        direct = mirror.arrivals.direct(quiet, end, self._clock.monotonic())
        rate = direct / quiet if direct is not None else mirror.arrivals.rate(self._clock.monotonic())
        if rate:
            raise _NotReadyError(
                f"the source received {rate:.3g} records/s directly in the last {quiet} s: move or stop their "
                "producers, or lower --quiet SECONDS"
            )
        if direct is None:
            newest = await partition.unified_log.max_timestamp_offset()
            if newest is not None and newest[1] > self._clock.wall_ms() - quiet * 1000:
                raise _NotReadyError(
                    "a producer may still write to the source, because the source's newest record is less than "
                    f"{quiet} s old. Wait, or lower --quiet SECONDS"
                )
