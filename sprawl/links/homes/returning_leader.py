"""The leader's part in a return: the former source becomes the home of a promoted partition again.

In: promoted partitions that this node leads. Out: where they end, once the former source has all of their records; or
the reason why not. The controller then writes the new home. New records of producers wait from the moment when only few
are missing there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from sprawl.links.homes.promoting_leader import HOLD_SECONDS
from sprawl.links.writes.back_writer import BackWriter, WrittenPartition
from sprawl.partitions.partition import Partition
from sprawl.quorum.image import TopicIdPartition
from sprawl.wire.client import ClientError


class HomeReturn:
    def __init__(self, writer: BackWriter, hold: Callable[[TopicIdPartition, Partition], None]) -> None:
        """`hold` lets the new records of producers wait until the next leader epoch."""
        self._writer = writer
        self._hold = hold

    async def prepare(self, key: TopicIdPartition, *, hold: bool) -> dict[str, Any]:
        """Returns leader epochs of a partition, here and at the former source, or a `problem`.

        With `hold`, new records of producers wait from then on."""
        written = self._writer.partitions.get(key)
        if written is None or not written.partition.leading:
            return {"problem": "its leader does not write it back now"}
        partition = written.partition
        try:
            async with asyncio.timeout(HOLD_SECONDS):
                await self._writer.until_written(written, partition.high_watermark)
            if hold and not written.stopped:
                self._hold(key, partition)
                async with asyncio.timeout(HOLD_SECONDS):
                    await self._writer.until_written(written, partition.log.log_end_offset)
                    epoch = await self._writer.leader_epoch_there(written)
                if not written.stopped:
                    return {"problem": "", "leader_epoch": partition.leader_epoch, "source_epoch": epoch}
        except ClientError as problem:
            return {"problem": f"the former source does not answer: {problem}"}
        except TimeoutError:
            return {"problem": _missing(written)}
        return {"problem": written.stopped, "leader_epoch": partition.leader_epoch}


def _missing(written: WrittenPartition) -> str:
    if written.stopped:
        return written.stopped
    end = written.partition.log.log_end_offset
    lag = "an unknown number of" if written.end is None else end - written.end
    why = written.problem or "if this number grows, raise linger.ms of the producers, or pause them"
    return f"{lag} records are still missing at the former source: {why}"
