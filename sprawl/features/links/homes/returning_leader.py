"""The leader's side of a return, which makes the former source the home of a promoted partition again.

For the promoted partitions that this broker leads, it returns their leader epochs once the former source has all their
records, or the reason why it does not. The controller then writes the new home. Produce requests are held only once the
former source has nearly caught up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from sprawl.base.contract.link_calls import NotReady, ReadyToReturn, WayBackOpen
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.features.links.homes.promoting_leader import HOLD_SECONDS
from sprawl.features.links.writes.back_writer import BackWriter, WrittenPartition


class ReturningLeader:
    def __init__(self, writer: BackWriter, hold: Callable[[TopicIdPartition, Partition], None]) -> None:
        """Takes the writer to the former source. `hold` delays newly produced records until the next leader epoch."""
        self._writer = writer
        self._hold = hold

    async def prepare(self, key: TopicIdPartition, *, hold: bool) -> ReadyToReturn | WayBackOpen | NotReady:
        """Waits until the former source has the committed records. With `hold`, holds producers and waits for all."""
        written = self._writer.partitions.get(key)
        if written is None or not written.partition.leading:
            return NotReady("the partition's leader is not writing back to the former source")
        partition = written.partition
        try:
            async with asyncio.timeout(HOLD_SECONDS):
                await self._writer.until_written(written, partition.high_watermark)
            if written.stopped:
                return NotReady(written.stopped)
            if not hold:
                return WayBackOpen(partition.leader_epoch)
            self._hold(key, partition)
            hold_epoch = partition.leader_epoch
            async with asyncio.timeout(HOLD_SECONDS):
                await self._writer.until_written(written, partition.log.log_end_offset)
                source_epoch = await self._writer.leader_epoch_there(written)
        except ClientError as problem:
            return NotReady(f"the former source does not respond: {problem}")
        except TimeoutError:
            return NotReady(_missing(written))
        return NotReady(written.stopped) if written.stopped else ReadyToReturn(hold_epoch, source_epoch)


def _missing(written: WrittenPartition) -> str:
    if written.stopped:
        return written.stopped
    end = written.partition.log.log_end_offset
    lag = "an unknown number of" if written.end is None else end - written.end
    why = (
        written.problem
        or "that cluster accepts records more slowly than producers write them: wait, or pause the producers"
    )
    return f"{lag} records are still missing at the former source: {why}"
