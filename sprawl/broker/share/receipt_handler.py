"""Acknowledges records for HTTP workers, on the leader of their partitions.

Unlike ShareAcknowledge, this request needs no session, and has a result per record, so that one expired receipt does
not make a worker reprocess the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence

from sprawl.base.contract.queues import ReceiptsQuery, ReceivedRecords, RecordRefusal
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Authorizer, Operation, Requester, check_access, group, topic
from sprawl.broker.share.led_share_partition import LedSharePartition
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.queued_share_partition import OutOfOrderError
from sprawl.broker.share.record_states import Acknowledgement, AcknowledgeType, RetryChoice
from sprawl.broker.share.share_partitions import SharePartitions
from sprawl_protocol.errors import ApiError, ErrorCode


class ReceiptHandler:
    def __init__(
        self, shares: SharePartitions, authorizer: Authorizer, prepare: Callable[[LedSharePartition], Awaitable[None]]
    ) -> None:
        """`prepare` waits until a share partition can check acknowledgements."""
        self._prepare = prepare
        self._shares = shares
        self._authorizer = authorizer

    async def acknowledge(self, requester: Requester, query: ReceiptsQuery) -> list[list[RecordRefusal]]:
        """Acknowledges records, and returns the errors per part once the others are stored. Raises `ApiError`."""
        self._shares.check_served()
        check_access(self._authorizer, requester, Operation.READ, group(query.group))
        return await asyncio.gather(*(self._acknowledge_part(requester, query.group, part) for part in query.parts))

    async def _acknowledge_part(
        self, requester: Requester, group_id: str, part: ReceivedRecords
    ) -> list[RecordRefusal]:
        try:
            if name := self._shares.topic_name(part.topic_id):
                check_access(self._authorizer, requester, Operation.READ, topic(name))
            share = self._shares.get(SharePartitionKey(group_id, part.topic_id, part.partition))
            await self._prepare(share)
        except ApiError as error:
            return [RecordRefusal(offset, error.code, error.message) for offset, _ in part.types]
        retries = {offset: RetryChoice(delay_ms, counts) for offset, delay_ms, counts in part.retries}
        return await _acknowledge(share, part.member_id, part.types, retries)


async def _acknowledge(
    share: LedSharePartition, member_id: str, types: Sequence[tuple[int, int]], retries: Mapping[int, RetryChoice]
) -> list[RecordRefusal]:
    """Acknowledges all records together. If the member lacks the lock on some, it tries each record alone."""
    try:
        await share.acknowledge(member_id, _runs(types), retries)
    except OutOfOrderError as error:
        return [RecordRefusal(offset, error.code, error.message) for offset in error.offsets]
    except ApiError as error:
        if len(types) == 1 and share.is_acknowledging(member_id, types[0][0]):
            message = f"an earlier acknowledgment of offset {types[0][0]} is still being stored, and may fail: retry"
            return [RecordRefusal(types[0][0], ErrorCode.REQUEST_TIMED_OUT, message)]
        if len(types) == 1 or error.code not in (ErrorCode.INVALID_RECORD_STATE, ErrorCode.INVALID_REQUEST):
            return [RecordRefusal(offset, error.code, error.message) for offset, _ in types]
        async with asyncio.TaskGroup() as tasks:
            attempts = [
                tasks.create_task(_acknowledge(share, member_id, [single], retries))
                async for single in cooperatively(types)
            ]
        return [failure for attempt in attempts for failure in attempt.result()]
    return []


def _runs(types: Sequence[tuple[int, int]]) -> list[Acknowledgement]:
    runs: list[Acknowledgement] = []
    for offset, kind in types:
        continues = runs and runs[-1].end == offset and runs[-1].type == kind
        runs.append(Acknowledgement(runs.pop().first if continues else offset, offset + 1, AcknowledgeType(kind)))
    return runs
