"""Members' start offsets in the coordinator's log: write cost, both formats, recovery and cleanup."""

import asyncio
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.contract.pauses import PauseOptions
from sprawl.broker.groups.member_starts import MemberStartsValue, SavedTopicStarts
from sprawl.broker.groups.records import MEMBER_STARTS_KEY, SAVED_OFFSET_KEY, MemberStartsKey, decode
from sprawl.broker.groups.saved_offsets import SaveReason
from sprawl.broker.groups.service import _live_records
from sprawl.cluster.metadata.capabilities import Capability
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import StoredRecord
from tests.broker.groups.fakes import EPOCH, GROUP, Coordinating, FakeLog, on_virtual_time, settle
from tools.simulate.planting import Mutant, planted

TOPIC_ID = UUID(int=7)
OLDER_FEATURES = {name: span for name, span in REGISTERED.items() if name != Capability.PACKED_START_OFFSETS.feature}


class StartsCoordinator(Coordinating):
    """With `mixed`, an offline 0.7.0 broker is registered."""

    def __init__(self, log=None, *, partitions=3, mixed=False):
        super().__init__(log)
        images = tuple(PartitionImage(index, 1, 0, 0, (1,), (1,)) for index in range(partitions))
        topic = TopicImage("t", TOPIC_ID, images, internal=False)
        features = OLDER_FEATURES if mixed else REGISTERED
        broker = BrokerImage(2, (), None, 0, fenced=True, incarnation=UUID(int=2), features=features)
        self.image = MetadataImage("cluster", topics={"t": topic}, topics_by_id={TOPIC_ID: topic}, brokers={2: broker})

    @property
    def shard(self):
        return self.coordinator.shard_of(GROUP)

    async def save(self, ends):
        self.shard.save_member_starts(GROUP, {(TOPIC_ID, index): end for index, end in ends.items()})
        await self.committed()  # waits for all earlier writes

    def saved_partitions(self):
        return sorted(index for _, index in self.shard.pauses.starts(GROUP).partitions(SaveReason.MEMBER_START))

    async def starts_in_a_pause(self):
        pauses = self.shard.pauses
        await pauses.pause(GROUP, "User:ada", PauseOptions())
        await settle()
        return [pauses.starts(GROUP).held((TOPIC_ID, index)).offset for index in range(3)]


def values_of(log, kind):
    return [value for _, key, value in log.partitions[0] if StoredRecord.version_of(key) == kind]


async def log_of(chunks):
    log = FakeLog()
    for chunk in chunks:
        await log.put(0, chunk, EPOCH).wait()
    return log


async def saved_after_restart(log):
    async with StartsCoordinator(log) as restarted:
        return restarted.saved_partitions()


@pytest.mark.parametrize(("partitions", "records"), [(1, 1), (100, 1), (2000, 1), (4001, 3)])
@on_virtual_time
async def test_short_lived_group_writes_packed_start_offsets_and_one_tombstone(partitions, records):
    async with StartsCoordinator(partitions=partitions) as it:
        member = await it.stable()
        await it.save(dict.fromkeys(range(partitions), 2**40))
        assert it.saved_partitions() == list(range(partitions))
        await it.leave(member)
        await it.shard.expire()

    *saved, tombstone = values_of(it.log, MEMBER_STARTS_KEY)
    assert len(saved) == records
    assert sum(map(len, saved)) <= 12 * partitions + 40 * records
    assert tombstone is None
    assert not values_of(it.log, SAVED_OFFSET_KEY)


@on_virtual_time
async def test_start_offsets_of_many_topics_are_split_into_records():
    async with StartsCoordinator() as it:
        await it.stable()
        it.shard.save_member_starts(GROUP, {(UUID(int=number), number): 5 for number in range(501)})
        await it.committed()

    assert len(values_of(it.log, MEMBER_STARTS_KEY)) == 3
    assert await saved_after_restart(it.log) == list(range(501))


@on_virtual_time
async def test_mixed_version_cluster_writes_start_offsets_in_the_old_format():
    async with StartsCoordinator(partitions=600, mixed=True) as it:
        member = await it.stable()
        await it.save(dict.fromkeys(range(600), 5))
        snapshot = await log_of(it.shard.snapshot())
        await it.commit(6, member)
        await it.shard.expire()
        await it.leave(member)
        await it.shard.expire()

    assert len(values_of(snapshot, SAVED_OFFSET_KEY)) == 600
    assert values_of(it.log, SAVED_OFFSET_KEY).count(None) == 600
    assert not values_of(it.log, MEMBER_STARTS_KEY)


async def log_with_both_formats():
    """Partition 1 has a start in each format. Returns the log and the member."""
    async with StartsCoordinator(mixed=True) as older:
        member = await older.stable()
        await older.save({0: 10, 1: 11})

    async with StartsCoordinator(older.log) as upgraded:
        member = await upgraded.stable(member_id=member.member_id)
        await upgraded.save({1: 21})
        await upgraded.save({2: 22})
    return upgraded.log, member


@on_virtual_time
async def test_start_offsets_of_both_formats_survive_a_restart_and_a_snapshot():
    log, _ = await log_with_both_formats()
    async with StartsCoordinator(log) as restarted:
        snapshot = await log_of(restarted.shard.snapshot())
        assert await restarted.starts_in_a_pause() == [10, 21, 22]

    assert len(values_of(snapshot, MEMBER_STARTS_KEY)) == 1
    async with StartsCoordinator(snapshot) as compacted:
        await compacted.save({0: 30, 1: 31})
        assert await compacted.starts_in_a_pause() == [30, 21, 22], "only partition 0 has an earlier generation"


@on_virtual_time
async def test_snapshot_does_not_restore_start_offsets_that_expire_between_chunks():
    async with StartsCoordinator(partitions=5000) as it:
        member = await it.stable()
        await it.save(dict.fromkeys(range(5000), 5))
        chunks = it.shard.snapshot()
        assert len(await saved_after_restart(await log_of([next(chunks), next(chunks)]))) == 2000

        await it.leave(member)
        await it.shard.expire()
        assert not any(chunks)


@on_virtual_time
async def test_expiry_deletes_start_offsets_of_committed_partitions_and_empty_groups():
    log, member = await log_with_both_formats()
    async with StartsCoordinator(log) as it:
        await it.commit(25, member, partition=1)
        await it.shard.expire()
        assert await saved_after_restart(log) == [0, 2]

        await it.leave(member)
        await it.shard.expire()
        assert await saved_after_restart(log) == []


@on_virtual_time
async def test_one_expiry_deletes_all_start_offsets_of_a_deleted_topic():
    async with StartsCoordinator(partitions=1200) as it:
        await it.stable()
        await it.save(dict.fromkeys(range(1200), 5))
        it.image = replace(it.image, topics={}, topics_by_id={})
        await it.shard.expire()
        assert it.saved_partitions() == []


@on_virtual_time
async def test_group_deletion_deletes_its_start_offsets():
    log, member = await log_with_both_formats()
    async with StartsCoordinator(log) as it:
        await it.leave(member)
        assert await it.delete() is None

    assert await saved_after_restart(log) == []


@on_virtual_time
async def test_start_offsets_expire_if_an_older_release_deleted_their_group():
    log, _ = await log_with_both_formats()
    log.partitions[0] = [row for row in log.partitions[0] if StoredRecord.version_of(row[1]) == MEMBER_STARTS_KEY]
    async with StartsCoordinator(log) as it:
        assert it.saved_partitions() == [1, 2]
        await it.shard.expire()
        assert it.saved_partitions() == []


@on_virtual_time
async def test_backup_omits_start_offsets():
    log, _ = await log_with_both_formats()
    async with StartsCoordinator(log) as it:
        assert [StoredRecord.version_of(key) for key, _ in _live_records(it.shard)] == [2]


def test_a_record_with_fewer_offsets_than_partitions_is_rejected():
    value = MemberStartsValue(saved=[SavedTopicStarts(partitions=[0, 1], offsets=[5])])
    with pytest.raises(ProtocolError):
        decode(MemberStartsKey(group=GROUP).stored(MEMBER_STARTS_KEY), value.stored())


@on_virtual_time
async def test_partitions_added_during_a_pause_start_at_offset_zero():
    async with StartsCoordinator(partitions=2) as it:
        await it.stable(session_timeout_ms=600_000)
        pauses = it.shard.pauses
        await pauses.pause(GROUP, "User:ada", PauseOptions())
        await settle()

        it.image = StartsCoordinator(partitions=4).image
        partitions = [(TOPIC_ID, index) for index in range(4)]
        await pauses.hold_starts(GROUP, partitions)
        assert [pauses.starts(GROUP).held(partition).offset for partition in partitions] == [None, None, 0, 0]


@on_virtual_time
async def test_release_of_a_held_start_offset_is_retried_after_a_failed_write():
    async with StartsCoordinator() as it:
        member = await it.stable(session_timeout_ms=600_000)
        await it.starts_in_a_pause()
        await it.shard.pauses.resume(GROUP, "")
        await settle()
        member = await it.stable(member_id=member.member_id, session_timeout_ms=600_000)
        await asyncio.sleep(5.5)
        await it.commit(7, member, topic_id=TOPIC_ID)
        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        await asyncio.sleep(5)

        assert not it.log.refuses
        assert it.shard.pauses.starts(GROUP).partitions(SaveReason.PAUSED_START) == [(TOPIC_ID, 1), (TOPIC_ID, 2)]


SHARD = "sprawl.broker.groups.coordinator.shard:Shard"
SHELL = "sprawl.broker.groups.coordinator.coordinator_shard:GroupCoordinatorShard"
STARTS = "sprawl.broker.groups.coordinator.start_offsets:GroupStartOffsets"
FORMAT = "sprawl.broker.groups.member_starts"
PLANTED_BUGS = {
    test_mixed_version_cluster_writes_start_offsets_in_the_old_format: [
        Mutant("older-broker-ignored", f"{FORMAT}:can_pack_starts", "return not", "return True or"),
        Mutant("snapshot-always-packed", f"{SHELL}.snapshot", "can_pack_starts(self._image())", "True"),
    ],
    test_start_offsets_of_both_formats_survive_a_restart_and_a_snapshot: [
        Mutant("older-format-not-replayed", f"{SHARD}.replay", "self.apply_saved(record)", "pass"),
        Mutant("snapshot-drops-starts", f"{SHARD}._member_start_parts", "tuple(self._member_starts)", "()"),
        Mutant("generation-not-stored", f"{FORMAT}:encode_start_changes", "generation=generation,", ""),
    ],
    test_expiry_deletes_start_offsets_of_committed_partitions_and_empty_groups: [
        Mutant("tombstone-ignored", f"{SHARD}.apply_member_starts", "starts.clear()", "pass"),
        Mutant("deletion-not-stored", f"{FORMAT}:encode_start_changes", "deleted[topic_id].append(index)", "pass"),
        Mutant("running-group-loses-starts", f"{STARTS}.expiry", "self._group.is_empty", "True"),
    ],
    test_one_expiry_deletes_all_start_offsets_of_a_deleted_topic: [
        Mutant("expiry-stops-early", f"{SHELL}._write_in_steps", "sum(map(_change_count, records))", "len(records)"),
    ],
    test_group_deletion_deletes_its_start_offsets: [
        Mutant("starts-outlive-the-group", f"{SHELL}.delete_group", "self.pauses.starts(group_id).deletion()", "()"),
    ],
    test_start_offsets_expire_if_an_older_release_deleted_their_group: [
        Mutant("orphaned-starts-stay", f"{SHARD}.group_ids", ", self._member_starts", ""),
    ],
}


@pytest.mark.parametrize(
    ("check", "bug"), [pytest.param(check, bug, id=bug.name) for check, bugs in PLANTED_BUGS.items() for bug in bugs]
)
def test_planted_bug_is_caught(check, bug):
    with planted(bug), pytest.raises(AssertionError):
        check()
