"""Lets a follower check its leader's log before it discards records of its own.

A leader can lose its newest records without detecting that, because the recorded end of its log is a few seconds old.
A follower that has them keeps them (`Replica.check_truncation`), and *disputes* the leader's log. That leader then
counts as damaged, unless it has already committed other records at these offsets. Only an operator can choose between
two committed histories.
"""

from __future__ import annotations

import logging

from sprawl.base.contract.nodes import LEADER_LOG, LeaderLog, LeaderLogQuery
from sprawl.base.security.access import Requester
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger("sprawl.partitions.repair")


class LeaderChecks:
    def __init__(self, node_id: int, calls: NodeCalls, partitions: PartitionManager) -> None:
        self._node_id = node_id
        self._calls = calls
        self._partitions = partitions
        calls.serve(LEADER_LOG, self._answer)

    async def log_start(self, partition: Partition) -> int:
        """Returns the leader's log start offset. Raises `ApiError` if its log is damaged, and `ClientError`."""
        return (await self._ask(partition, None)).start

    async def dispute(self, partition: Partition) -> None:
        """Reports the committed records that the leader lacks, or ends the dispute if a setting permits the loss."""
        replica = partition.replica
        leader_epoch = replica.leader_epoch
        if replica.disputed is None:
            return

        try:
            is_permitted = replica.permits_loss or (await self._ask(partition, replica.disputed)).permits_loss
        except (ApiError, ClientError) as problem:
            log.info("%s: the leader has not confirmed its log, retrying: %s", partition, problem)
            return
        if is_permitted and replica.leader_epoch == leader_epoch:
            replica.permit_truncation()

    async def _ask(self, partition: Partition, missing: tuple[int, int] | None) -> LeaderLog:
        query = LeaderLogQuery(
            topic_id=partition.topic_id,
            partition=partition.index,
            leader_epoch=partition.leader_epoch,
            follower=self._node_id,
            missing=missing,
        )
        try:
            return await self._calls.ask_node(partition.replica.leader, LEADER_LOG, query)
        except ApiError as problem:
            if problem.code is not ErrorCode.INVALID_REQUEST:
                raise
            return LeaderLog(start=0, permits_loss=False)  # releases up to 0.8.0 do not support the call

    async def _answer(self, _: Requester, query: LeaderLogQuery) -> LeaderLog:
        partition = self._partitions.find_by_id(query.topic_id, query.partition)
        if partition is None:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"the partition is not open on broker {self._node_id}")
        replica = partition.replica
        partition.check_epoch(query.leader_epoch)
        replica.reject_if_following()
        replica.reject_if_damaged()

        if query.missing is not None and not replica.permits_loss and replica.high_watermark <= query.missing[0]:
            start, end = query.missing
            reason = f"it lacks the committed offsets {start} to {end - 1}, which broker {query.follower} has"
            await partition.log.damage.mark_incomplete(start, reason)
        return LeaderLog(partition.log.stored_start_offset, replica.permits_loss)
