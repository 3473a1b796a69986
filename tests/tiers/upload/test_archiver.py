"""The rounds of an archiver, step by step."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest

from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import SegmentName, TierSegment
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.objects.errors import AccessDenied
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch
from tests.api_errors import raises_code
from tests.tiers.tiered_partition import KEY, tiered
from tests.tiers.upload.archivers import archiver_of
from tools.simulate.objects import Bucket
from tools.simulated_runtime import Simulation


class LateTopic:
    """Stands in for `TierTopic`: the first finished copy is written, but this node reads it late."""

    def __init__(self, catalogs: Catalogs) -> None:
        self._catalogs = catalogs
        self._unread: list[TierRecord] = []
        self.was_late = False

    async def write(self, record: TierRecord) -> str | None:
        self._unread.append(record)
        if record.kind is RecordKind.COPY_FINISHED and not self.was_late:
            self.was_late = True
            raise TimeoutError
        waiting = self._catalogs.expect(record.token)
        for each in self._unread:
            self._catalogs.apply(each)
        self._unread.clear()
        return await waiting


def test_a_finished_copy_stays_whose_writer_learns_of_it_late() -> None:
    with Simulation(1) as world:
        node = world.node("broker")

        async def story() -> None:
            async with tiered(node.runtime, Bucket(), retention_ms="-1") as tier:
                while len(tier.log.segments) < 2:
                    tier.append(build_batch([Record(0, 1_000, b"key", b"value" * 50)]))
                await tier.log.make_stable()
                late, counters = LateTopic(tier.catalogs), TierCounters()
                archiver = archiver_of(tier, cast(TierTopic, late), node.runtime, counters)
                await archiver.round()
                assert late.was_late
                assert counters.copy_errors == 1
                await archiver.round()
                assert [each.state for each in tier.catalog.entries] == [SegmentState.COPY_FINISHED]

        async def main() -> None:
            await node.run(story())

        world.run(main())


def test_segments_are_uploaded_although_old_ones_cannot_be_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    with Simulation(1) as world:
        node = world.node("broker")

        async def reject(*_: object) -> None:
            raise AccessDenied("the store allows no deletion")

        async def story() -> None:
            async with tiered(node.runtime, Bucket(), retention_ms="-1") as tier:
                while len(tier.log.segments) < 2:
                    tier.append(build_batch([Record(0, 1_000, b"key", b"value" * 50)]))
                await tier.log.make_stable()
                counters = TierCounters()
                archiver = archiver_of(tier, tier.topic, node.runtime, counters, grace_ms=0)
                unfinished = TierSegment("ab" * 16, 0, 1, 1, 0, ((0, 0),))
                await tier.in_tier.write(RecordKind.COPY_STARTED, KEY, tier.partition.leader_epoch, segment=unfinished)
                monkeypatch.setattr(type(tier.store), "delete_many", reject)
                await archiver.round()
                assert archiver.has_objects_to_delete
                await archiver.delete_objects()
                states = {each.segment.id: each.state for each in tier.catalog.entries}
                assert states.pop(unfinished.id) is SegmentState.DELETE_STARTED
                assert list(states.values()) == [SegmentState.COPY_FINISHED]
                assert not counters.copy_errors

        async def main() -> None:
            await node.run(story())

        world.run(main())


@pytest.mark.parametrize("damaged", [False, True])
def test_the_tier_keeps_records_that_a_damaged_log_lacks(damaged: bool) -> None:
    """An unclean election is another matter: the topic allows it, and the leader's log is sound."""
    with Simulation(1) as world:
        node = world.node("broker")

        async def story() -> None:
            async with tiered(node.runtime, Bucket(), unclean_leader_election_enable="true") as tier:
                while len(tier.log.segments) < 3:
                    tier.append(build_batch([Record(0, 1_000, b"key", b"value" * 50)]))
                await tier.log.make_stable()
                await tier.upload()
                end = tier.catalog.end_offset
                await tier.log.truncation.truncate_to(end // 2)
                tier.log.damaged = "wrong checksum" if damaged else None
                counters = TierCounters()
                await archiver_of(tier, tier.topic, node.runtime, counters).round()
                assert (tier.catalog.end_offset == end) is damaged
                assert counters.copy_errors == damaged

        async def main() -> None:
            await node.run(story())

        world.run(main())


def test_compaction_of_a_partition_whose_leader_has_moved_blocks_no_other() -> None:
    with Simulation(1) as world:
        node = world.node("broker")

        async def story() -> None:
            async with tiered(node.runtime, Bucket(), cleanup_policy="compact") as tier:
                while len(tier.log.segments) < 3:
                    tier.append(build_batch([Record(0, 1000, b"key", bytes(400))]))
                await asyncio.sleep(1)
                await tier.upload()
                other = SimpleNamespace(
                    topic_id=KEY[0],
                    index=1,
                    leader_epoch=0,
                    config=tier.partition.config,
                    log=tier.log,
                    replica=tier.partition.replica,
                )
                assert tier.compaction.due(tier.partition, tier.catalog)
                assert not tier.compaction.due(other, tier.catalog)

                tier.compaction.keep({(KEY[0], 1)})
                assert tier.compaction.due(other, tier.catalog)

        async def main() -> None:
            await node.run(story())

        world.run(main())


def run_with_archiver(story):
    with Simulation(1) as world:
        node = world.node("broker")

        async def main():
            async with tiered(node.runtime, Bucket(), retention_ms="-1") as tier:
                counters = TierCounters()
                await story(tier, archiver_of(tier, tier.topic, node.runtime, counters, backup_seconds=1), counters)

        async def on_node():
            await node.run(main())

        world.run(on_node())


def test_each_backup_of_the_active_segment_uploads_one_part():
    async def story(tier, archiver, counters):
        for _ in range(2):
            tier.append(build_batch([Record(0, 1_000, b"key", b"value")]))
            await tier.log.make_stable()
            await asyncio.sleep(2)
            await archiver.round()
        assert [(each.segment.base_offset, each.end_offset) for each in tier.catalog.entries] == [(0, 1), (1, 2)]
        assert not counters.copy_errors

    run_with_archiver(story)


def test_archiver_claims_the_catalog_again_after_an_erasure_with_an_unknown_outcome(monkeypatch):
    """Only a new claim shows whether the erasure's last record took effect."""

    async def time_out(*_):
        raise TimeoutError

    async def story(tier, archiver, _):
        tier.append(build_batch([Record(0, 1_000, b"key", b"value")]))
        await asyncio.sleep(2)
        await archiver.round()
        (entry,) = tier.catalog.entries
        monkeypatch.setattr(type(tier.compaction), "erase", time_out)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
            await archiver.erase(SegmentName(KEY, 0, entry.segment.id), {0})

        kinds, write = [], tier.topic.write
        monkeypatch.setattr(tier.topic, "write", lambda record: kinds.append(record.kind) or write(record))
        await archiver.round()
        assert kinds == [RecordKind.CLAIM]

    run_with_archiver(story)
