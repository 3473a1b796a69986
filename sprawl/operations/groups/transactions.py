"""Lists, describes and aborts transactions, for `sprawl-admin txn`.

A transaction is aborted by bumping the epoch of its transactional ID, as a new producer instance would. A hanging
transaction, which its coordinator no longer tracks, still blocks `read_committed` consumers. It is ended by writing a
marker to the partition's leader.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from msgspec import UNSET

from sprawl.base.contract.transactions import (
    HangingTransaction,
    ListedProducer,
    ListedTransaction,
    PartitionInTransaction,
    TransactionDescription,
)
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.offsets import leaders_of
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    TopicPartitionIndexes,
    WritableTxnMarker,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

_OPEN: Final = ("Ongoing", "PrepareCommit", "PrepareAbort")
_AGAIN_AFTER: Final = 0.2
_SHORT_MS: Final = 60_000


async def list_transactions(cluster: ClusterQueries, *states: str) -> list[ListedTransaction]:
    """Returns the transactions of all brokers, because each lists only those that it coordinates. Raises
    `ClusterRefusedError`."""
    rows = []
    for broker in await cluster.brokers():
        request = ListTransactionsRequest(state_filters=list(states))
        answer = await cluster.ask(request, ListTransactionsResponse, broker)
        must_succeed(f"broker {broker}", answer)
        rows += [
            ListedTransaction(state.transactional_id, state.transaction_state, state.producer_id, broker)
            for state in answer.transaction_states
        ]
    by_id = {row.id: row for row in rows}  # while a coordinator moves, two brokers can list it
    return [by_id[name] for name in sorted(by_id)]


async def describe_transaction(cluster: ClusterQueries, name: str) -> TransactionDescription:
    coordinator = await cluster.coordinator_of_transaction(name)
    request = DescribeTransactionsRequest(transactional_ids=[name])
    (state,) = (await cluster.ask(request, DescribeTransactionsResponse, coordinator)).transaction_states
    must_succeed(f"transaction {name}", state)
    begun = state.transaction_start_time_ms
    return TransactionDescription(
        id=name,
        state=state.transaction_state,
        coordinator=coordinator,
        producer=state.producer_id,
        epoch=state.producer_epoch,
        timeout_ms=state.transaction_timeout_ms,
        open_for_ms=max(0, cluster.now_ms() - begun) if begun >= 0 else None,
        partitions=[
            PartitionInTransaction(f"{topic.topic}-{index}", topic.topic, index)
            for topic in sorted(state.topics, key=lambda written: written.topic)
            for index in sorted(topic.partitions)
        ],
    )


async def abort(cluster: ClusterQueries, name: str, *, execute: bool) -> TransactionDescription:
    """Aborts the open transaction of this id, which fences its producer. Returns it without its partitions."""
    transaction = await describe_transaction(cluster, name)
    transaction.partitions = UNSET
    if transaction.state not in _OPEN:
        raise ClusterRefusedError(f"transaction {name} is not open: {transaction.state}", CONFLICT)
    if not execute:
        return transaction
    request = InitProducerIdRequest(
        transactional_id=name, transaction_timeout_ms=min(transaction.timeout_ms, _SHORT_MS)
    )
    tries = max(1, int(cluster.timeout_ms / 1000 / _AGAIN_AFTER))
    while True:
        answer = await cluster.ask(request, InitProducerIdResponse, transaction.coordinator)
        tries -= 1
        if not answer.error_code:
            return transaction
        if answer.error_code != ErrorCode.CONCURRENT_TRANSACTIONS or tries <= 0:
            raise ClusterRefusedError.of(f"transaction {name}", answer.error_code, None)
        await sleep(_AGAIN_AFTER)  # the markers are being written


async def list_producers(cluster: ClusterQueries, topic: str, partition: int) -> list[ListedProducer]:
    """Returns the producers that a partition's leader remembers."""
    leader = await _leader(cluster, topic, partition)
    requested = TopicPartitionIndexes(name=topic, partition_indexes=[partition])
    answer = await cluster.ask(DescribeProducersRequest(topics=[requested]), DescribeProducersResponse, leader)
    (state,) = answer.topics[0].partitions
    must_succeed(f"{topic}-{partition}", state)
    return [
        ListedProducer(
            id=producer.producer_id,
            epoch=producer.producer_epoch,
            last_sequence=producer.last_sequence,
            last_timestamp=producer.last_timestamp,
            open_since_offset=None if producer.current_txn_start_offset < 0 else producer.current_txn_start_offset,
            coordinator_epoch=producer.coordinator_epoch,
        )
        for producer in sorted(state.active_producers, key=lambda each: each.producer_id)
    ]


async def hanging(cluster: ClusterQueries, topics: Sequence[str], idle_ms: int) -> list[HangingTransaction]:
    """Lists transactions that are open in a partition, but not known to any coordinator, so that nothing ends them.

    Looks at all topics if none are given, and leaves out producers that have written in the last `idle_ms`. Raises
    `ClusterRefusedError`.
    """
    cluster.must_offer(DescribeProducersRequest)
    wanted = [MetadataRequestTopic(name=name) for name in topics] or None
    request = MetadataRequest(topics=wanted, allow_auto_topic_creation=False)
    led: defaultdict[int, defaultdict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for topic in (await cluster.ask(request, MetadataResponse)).topics:
        must_succeed(topic.name or "?", topic)
        for each in topic.partitions:
            if each.leader_id >= 0:
                led[each.leader_id][topic.name or ""].append(each.partition_index)
    idle: list[HangingTransaction] = []
    for leader, partitions in led.items():
        requested = [
            TopicPartitionIndexes(name=name, partition_indexes=indexes) for name, indexes in partitions.items()
        ]
        answer = await cluster.ask(DescribeProducersRequest(topics=requested), DescribeProducersResponse, leader)
        idle += [
            HangingTransaction(
                topic=topic.name,
                partition=partition.partition_index,
                open_since_offset=producer.current_txn_start_offset,
                producer=producer.producer_id,
                epoch=producer.producer_epoch,
                idle_ms=cluster.now_ms() - producer.last_timestamp,
            )
            for topic in answer.topics
            for partition in topic.partitions
            for producer in partition.active_producers
            if producer.current_txn_start_offset >= 0 and cluster.now_ms() - producer.last_timestamp >= idle_ms
        ]
    known = await _known_partitions(cluster, {row.producer for row in idle}) if idle else set()
    rows = [row for row in idle if (row.producer, row.topic, row.partition) not in known]
    return sorted(rows, key=lambda row: (row.topic, row.partition, row.open_since_offset))


async def _known_partitions(cluster: ClusterQueries, producers: Collection[int]) -> set[tuple[int, str, int]]:
    """Returns the partitions of the transactions that a coordinator will end, each with the producer id."""
    known: set[tuple[int, str, int]] = set()
    for broker in await cluster.brokers():
        listing = ListTransactionsRequest(state_filters=list(_OPEN), producer_id_filters=sorted(producers))
        listed = await cluster.ask(listing, ListTransactionsResponse, broker)
        must_succeed(f"broker {broker}", listed)
        names = [state.transactional_id for state in listed.transaction_states]
        if names:
            request = DescribeTransactionsRequest(transactional_ids=names)
            for state in (await cluster.ask(request, DescribeTransactionsResponse, broker)).transaction_states:
                known |= {
                    (state.producer_id, topic.topic, index) for topic in state.topics for index in topic.partitions
                }
    return known


async def abort_at(
    cluster: ClusterQueries, topic: str, partition: int, offset: int, *, execute: bool
) -> ListedProducer:
    """Aborts the transaction that has been open in a partition since this offset. Returns its producer."""
    rows = await list_producers(cluster, topic, partition)
    producer = next((row for row in rows if row.open_since_offset == offset), None)
    if producer is None:
        there = ", ".join(str(row.open_since_offset) for row in rows if row.open_since_offset is not None)
        raise ClusterRefusedError(
            f"{topic}-{partition} has no open transaction that starts at offset {offset}; open transactions: "
            f"{there or 'none'}",
            NOT_FOUND,
        )
    if execute:
        marker = WritableTxnMarker(
            producer_id=producer.id,
            producer_epoch=producer.epoch,
            transaction_result=False,
            topics=[TopicPartitionIndexes(name=topic, partition_indexes=[partition])],
            coordinator_epoch=max(0, producer.coordinator_epoch),  # none is known before the first marker
        )
        leader = await _leader(cluster, topic, partition)
        answer = await cluster.ask(WriteTxnMarkersRequest(markers=[marker]), WriteTxnMarkersResponse, leader)
        (result,) = answer.markers[0].topics[0].partitions
        must_succeed(f"{topic}-{partition}", result)
    return producer


async def _leader(cluster: ClusterQueries, topic: str, partition: int) -> int:
    leaders = await leaders_of(cluster, [topic])
    if (topic, partition) not in leaders:
        raise ClusterRefusedError(f"{topic} has no partition {partition}", NOT_FOUND)
    if leaders[topic, partition] < 0:
        raise ClusterRefusedError(f"{topic}-{partition} has no leader", retriable=True)
    return leaders[topic, partition]
