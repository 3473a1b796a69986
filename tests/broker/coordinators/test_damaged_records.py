"""A coordinator skips and reports a record that it cannot parse, and loads all others."""

import pytest

from sprawl.broker.groups.records import HISTORY_KEY, PAUSE_KEY
from sprawl.broker.groups.state_records import GroupKey, GroupPartKey
from sprawl.broker.groups.streams.records import (
    CurrentTaskIds,
    StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupTopologyValue,
)
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.state_service import ShareSnapshotValue, ShareStateKey, StoredStateBatch
from sprawl.broker.transactions.records import TransactionLogKey, TransactionLogValue
from sprawl_protocol.messages.streams_groups import CopartitionGroup, Subtopology
from tests.broker.groups.fakes import EPOCH, GROUP, Coordinating, on_virtual_time
from tests.broker.share.states import TOPIC, ShareStates
from tests.broker.transactions.fakes import ID, TransactionCoordinating

SKIPPED = "skipped 1 damaged or unknown"
GROUP_KEY = GroupKey(group_id=GROUP)
GROUP_RECORDS = {
    "truncated history": (GROUP_KEY.stored(kind=HISTORY_KEY), b'{"topics":'),
    "incomplete pause": (GROUP_KEY.stored(kind=PAUSE_KEY), b"{}"),
    "task without an epoch": (
        GroupPartKey(group_id=GROUP, part="member").stored(kind=22),
        StreamsGroupCurrentMemberAssignmentValue(
            active_tasks=[CurrentTaskIds(partitions=[0, 1], assignment_epochs=[1])]
        ).stored(),
    ),
    "invalid topology": (
        GROUP_KEY.stored(kind=23),
        StreamsGroupTopologyValue(
            subtopologies=[Subtopology(copartition_groups=[CopartitionGroup(source_topics=[3])])]
        ).stored(),
    ),
}


@pytest.mark.parametrize("damage", GROUP_RECORDS)
@on_virtual_time
async def test_group_coordinator_skips_a_damaged_record(damage, caplog):
    async with Coordinating() as it:
        await it.log.put(0, [GROUP_RECORDS[damage]], EPOCH).wait()
        await it.commit(42)
    async with Coordinating(it.log) as it:
        assert await it.committed() == 42
    assert SKIPPED in caplog.text


@pytest.mark.parametrize(
    "value", [TransactionLogValue(transaction_status=99).stored(1), b"\x00\x63"], ids=["bad state", "newer version"]
)
@on_virtual_time
async def test_transaction_coordinator_skips_a_damaged_record(value, caplog):
    async with TransactionCoordinating() as it:
        identity = await it.init()
        await it.log.put(0, [(TransactionLogKey(transactional_id=ID).stored(), value)], EPOCH).wait()
    async with TransactionCoordinating(it.log) as it:
        assert it.now.identity == identity
    assert SKIPPED in caplog.text


@on_virtual_time
async def test_share_coordinator_skips_a_record_with_an_unknown_delivery_state(caplog):
    key = ShareStateKey(group_id=GROUP, topic_id=TOPIC).stored()
    value = ShareSnapshotValue(start_offset=99, state_batches=[StoredStateBatch(delivery_state=77)]).stored()
    async with ShareStates() as it:
        await it.client.initialize(GROUP, 1, {(TOPIC, 0): 5})
        await it.log.put(0, [(key, value)], EPOCH).wait()
    async with ShareStates(it.log) as it:
        assert it.coordinator.summary(SharePartitionKey(GROUP, TOPIC, 0)).start_offset == 5
    assert SKIPPED in caplog.text
