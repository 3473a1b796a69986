"""Requests ISR changes from the controller (AlterPartition) for the partitions that this broker leads.

One request is in flight at a time, and it batches all due changes. A change stays pending until it appears in the
metadata image, and the high watermark waits for both ISRs meanwhile. A change is dropped only if the controller
rejected it, because after any other error it may have been applied. A leader with a full disk requests an ISR without
itself, and the controller elects a member of that ISR.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.diagnosis import counted
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.insync import JOIN_SECONDS
from sprawl.broker.partitions.replica import Replica
from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionRequestTopicData,
    AlterPartitionResponse,
    BrokerState,
)

log = logging.getLogger(__name__)

SendAlterPartition = Callable[[AlterPartitionRequest], Awaitable[AlterPartitionResponse]]
"""Sends AlterPartition to the controller. Raises `ApiError`, `ClientError`."""
_RETRY_SECONDS: Final = 0.1
_MAX_CHANGES_PER_REQUEST: Final = 1000
"""Limit on ISR changes per request. With 10,000, the controller might time out on every attempt."""
_NOT_APPLIED_ERRORS: Final = frozenset({ErrorCode.INELIGIBLE_REPLICA, ErrorCode.OPERATION_NOT_ATTEMPTED})
_STALE_METADATA_ERRORS: Final = frozenset(
    {
        ErrorCode.INVALID_UPDATE_VERSION,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.INVALID_REQUEST,
    }
)
"""Errors that mean that this broker's metadata is older than the controller's.

A newer image will follow, unless the controller decided from an uncommitted proposal and then lost its leadership.
"""


class IsrKeeper:
    def __init__(
        self,
        node_id: int,
        replicas: Callable[[], Iterable[Replica]],
        ask: SendAlterPartition,
        broker_epoch_of: Callable[[int], int | None],
        lag: float,
    ) -> None:
        """Creates a broker's ISR service.

        `broker_epoch_of` returns None for a broker that may not join an ISR. `lag` is in seconds.
        """
        self._node_id = node_id
        self._replicas = replicas
        self._alter_partition = ask
        self._broker_epoch_of = broker_epoch_of
        self._lag = lag
        self._due: dict[Replica, None] = {}
        self._to_resend: dict[Replica, None] = {}
        """Leaders whose requested change must be sent again."""
        self._rejected_as_stale: list[Replica] = []
        """Leaders whose change was rejected as stale. Without a newer image, they retry at the next full check."""
        self._wakeup = asyncio.Event()
        self._under_replicated: dict[Replica, None] = {}
        """Leaders with a follower outside the ISR, which may join once its broker is eligible."""
        self._awaiting_joins: set[Replica] = set()
        """Leaders whose high watermark waits for followers that are about to join."""
        self._demoted_brokers: frozenset[int] = frozenset()
        """Demoted brokers join an ISR only where they are needed."""

    def due(self, replica: Replica) -> None:
        """Schedules a check, because one of this leader's followers may have caught up or started lagging."""
        self._due[replica] = None
        self._wakeup.set()
        self._expect_joining(replica)

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        """Rechecks the leaders whose followers could not join, because those brokers may be eligible now."""
        slow_before = self._demoted_brokers
        self._demoted_brokers = demoted_brokers(new)
        if self._under_replicated and (
            old is None or old.brokers is not new.brokers or self._demoted_brokers != slow_before
        ):
            self._schedule_checks(self._under_replicated)

    def _schedule_checks(self, replicas: Iterable[Replica]) -> None:
        self._due.update(dict.fromkeys(replicas))
        self._wakeup.set()

    def _expect_joining(self, replica: Replica) -> None:
        """Schedules a recheck, because producers must not wait for a follower that stops fetching."""
        if replica.expect_joining(partial(self._eligible, replica)) and replica not in self._awaiting_joins:
            self._awaiting_joins.add(replica)
            asyncio.get_running_loop().call_later(JOIN_SECONDS, self._recheck, replica)

    def _recheck(self, replica: Replica) -> None:
        self._awaiting_joins.discard(replica)
        self._expect_joining(replica)

    async def run(self) -> None:
        """Checks all leaders periodically, even while a follower outside an ISR keeps triggering checks."""
        loop = asyncio.get_running_loop()
        all_due_at = loop.time() + self._lag / 2
        while True:
            was_woken = await wait_for_event(self._wakeup, max(all_due_at - loop.time(), 0.0))
            candidates = list(self._due | self._to_resend)
            if not was_woken or loop.time() >= all_due_at:
                candidates = list(dict.fromkeys([*candidates, *self._replicas()]))
                all_due_at = loop.time() + self._lag / 2
                self._under_replicated.clear()
                self._to_resend.update(dict.fromkeys(self._rejected_as_stale))
                self._rejected_as_stale.clear()
            self._wakeup.clear()
            self._due.clear()

            changing = []
            async for candidate in cooperatively(candidates):
                if self._proposed_isr(candidate) is not None:
                    changing.append(candidate)
                self._mark_under_replicated(candidate)
            self._to_resend = {leader: None for leader in changing if leader in self._to_resend}

            while changing:
                batch = changing[:_MAX_CHANGES_PER_REQUEST]
                changing = changing[_MAX_CHANGES_PER_REQUEST:]
                # Again, because the high watermark may have passed a new member while other tasks ran.
                changes = [(leader, wanted) for leader in batch if (wanted := self._proposed_isr(leader)) is not None]
                for leader in batch:
                    self._to_resend.pop(leader, None)
                if changes:
                    await self._change(changes)
                    if changes[0][0] in self._to_resend:
                        break  # the controller does not answer

            self._to_resend.update(dict.fromkeys(changing))
            if self._to_resend:
                await sleep(_RETRY_SECONDS)
                self._wakeup.set()

    def _mark_under_replicated(self, replica: Replica) -> None:
        if replica.insync is None or replica.insync.is_complete:
            self._under_replicated.pop(replica, None)
        else:
            self._under_replicated[replica] = None

    def _proposed_isr(self, replica: Replica) -> tuple[int, ...] | None:
        if replica in self._to_resend and replica.insync is not None and replica.insync.pending is not None:
            return replica.insync.pending
        return replica.proposed_isr(self._lag, partial(self._eligible, replica))

    def _eligible(self, replica: Replica, broker: int, broker_epoch: int) -> bool:
        """Returns True if the controller would accept the broker: it is live, with a current epoch (KIP-903)."""
        if broker in self._demoted_brokers and not replica.needs(broker):
            return False
        return self._broker_epoch_of(broker) == broker_epoch

    async def _change(self, changes: list[tuple[Replica, tuple[int, ...]]]) -> None:
        """Sends one AlterPartition request, and applies the response or schedules a retry."""
        my_epoch = self._broker_epoch_of(self._node_id)
        if my_epoch is None:
            return  # fenced: the next image has the controller's decision

        requested: dict[tuple[UUID, int], Replica] = {}
        topics: dict[UUID, AlterPartitionRequestTopicData] = {}
        for replica, isr in changes:
            insync = replica.insync
            topic_id = replica.log.topic_id
            index = replica.log.partition
            if insync is None:
                continue
            epochs = {
                member: my_epoch if member == self._node_id else insync.followers[member].broker_epoch for member in isr
            }
            data = AlterPartitionRequestPartitionData(
                partition_index=index,
                leader_epoch=replica.leader_epoch,
                new_isr_with_epochs=[BrokerState(broker_id=member, broker_epoch=epochs[member]) for member in isr],
                partition_epoch=insync.partition_epoch,
            )
            topic = topics.setdefault(topic_id, AlterPartitionRequestTopicData(topic_id=topic_id))
            topic.partitions.append(data)
            insync.pending = isr
            requested[topic_id, index] = replica

        request = AlterPartitionRequest(broker_id=self._node_id, broker_epoch=my_epoch, topics=list(topics.values()))
        try:
            response = await self._alter_partition(request)
        except (ApiError, ClientError) as problem:
            log.warning("cannot update the ISR, because the controller is unreachable; retrying: %s", problem)
            self._to_resend.update(dict.fromkeys(requested.values()))
            return
        if response.error_code:
            log.warning("the controller rejected an ISR update; retrying: %s", ErrorCode(response.error_code).name)
            self._to_resend.update(dict.fromkeys(requested.values()))
            return
        self._apply_response(requested, response)

    def _apply_response(self, requested: dict[tuple[UUID, int], Replica], response: AlterPartitionResponse) -> None:
        changed: list[tuple[Replica, list[int]]] = []
        rejected: dict[ErrorCode, list[Replica]] = {}
        for topic in response.topics:
            for data in topic.partitions:
                replica = requested.get((topic.topic_id, data.partition_index))
                if replica is not None and replica.log.full and not data.error_code and self._node_id not in data.isr:
                    log.warning("%s: disk full, leadership passed to broker %d", replica, data.leader_id)
                if replica is None or replica.insync is None:
                    continue

                error = ErrorCode(data.error_code)
                if error is ErrorCode.NONE:
                    replica.isr_accepted(data.leader_epoch, data.partition_epoch)
                    changed.append((replica, data.isr))
                elif error in _NOT_APPLIED_ERRORS or (
                    error is ErrorCode.INVALID_REQUEST and replica.insync.is_resigning
                ):
                    replica.isr_rejected()
                elif error in _STALE_METADATA_ERRORS:
                    self._rejected_as_stale.append(replica)
                else:
                    self._to_resend[replica] = None
                if error is not ErrorCode.NONE:
                    rejected.setdefault(error, []).append(replica)

        for error, replicas in rejected.items():  # thousands of log lines would block the event loop
            others = f" and {len(replicas) - 1} others" if len(replicas) > 1 else ""
            log.info("%s%s: the controller rejected an ISR update: %s", replicas[0], others, error.name)
            if error in _NOT_APPLIED_ERRORS:  # the image that allows them may have arrived during the request
                asyncio.get_running_loop().call_later(JOIN_SECONDS, self._schedule_checks, replicas)
        if changed:
            others = f"; also changed: {counted(len(changed) - 1, 'other partition')}" if len(changed) > 1 else ""
            log.info("%s: in-sync replicas are %s%s", *changed[0], others)
