"""The follower's own state in its fetch requests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.produce_window import ProduceWindow
from sprawl.broker.partitions.fetch_requests import ReplicaFetchSettings
from sprawl.broker.partitions.fetcher import ReplicaFetcher, ReplicaFetchers, append_fetched
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import ReplicaEvents
from sprawl.broker.partitions.throttle import ReplicationThrottle
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchRequest, FetchResponse, PartitionData
from sprawl_protocol.records import Record, build_batch, headers, stamp
from tests.broker.partitions.building import image, partition, send
from tests.broker.partitions.following import Leader, Sender, following, single_records
from tests.storage.conftest import Faulty, disk_full, offsets


async def test_large_fetch_response_is_appended_in_chunks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        appended: list[int] = []
        append = type(found.log).append_replicated
        monkeypatch.setattr(
            type(found.log),
            "append_replicated",
            lambda log, data, some, **how: (appended.append(len(some)), append(log, data, some, **how)),
        )
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        sender = Sender(single_records(*range(1_200)))
        async with following(found, sender):
            assert await asyncio.wait_for(sender.asked, 30) == 1_200
        assert appended == [500, 500, 200]
        assert await offsets(found.log) == list(range(1_200))


async def test_append_limit_per_loop_iteration_is_shared_by_all_partitions(tmp_path):
    """Each has fewer batches than a turn may take, and all together have four times as many."""
    async with AsyncExitStack() as stack:
        followers = [await stack.enter_async_context(partition(tmp_path / str(n), (1, 2), (1, 2))) for n in range(8)]
        answers = [PartitionData(partition_index=n, records=single_records(*range(1, 251))) for n in range(8)]
        sender = Sender()
        sender.answers = [answers]
        for index, follower in enumerate(followers):
            follower.index = index
            send(follower)
            follower.follow(image(4, (1, 2), (1, 2), leader=2))
        appended = {0}
        async with following(followers[0], sender, others=followers[1:]), asyncio.timeout(30):
            while max(appended) < 2_000:
                await asyncio.sleep(0)
                appended.add(sum(follower.log.log_end_offset - 1 for follower in followers))
        assert appended == {0, 500, 1_000, 1_500, 2_000}


async def test_mirror_appends_contiguous_batches_in_one_loop_iteration(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as copy:
        appending = asyncio.create_task(append_fetched(copy, single_records(*range(300)), fills_gaps=True))
        await asyncio.sleep(0)
        assert copy.log.log_end_offset == 300
        assert await appending == 300


async def test_mirror_does_not_pad_offsets_rolled_back_by_a_full_disk(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as copy:
        appending = asyncio.create_task(append_fetched(copy, single_records(0, 1, 5), fills_gaps=True))
        await asyncio.sleep(0)
        copy.log.drop_unwritten(-1)
        await appending
        assert copy.log.log_end_offset == 0


async def test_out_of_order_fetched_batch_is_rejected(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        send(found)
        with pytest.raises(ValueError, match="offset 0 is out of sequence"):
            await append_fetched(found, single_records(1, 0, 2))
        assert found.log.log_end_offset == 1


async def test_follower_resumes_inside_a_range_that_the_leader_has_compacted(tmp_path: Path) -> None:
    """The leader left one empty batch in place of several, and the replica had only the first of them."""
    last = build_batch([Record(0, 1_000, None, b"x")])
    stamp(last, 0, 10, 4)
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        for _ in range(3):
            send(found)
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        sender = Sender(bytes(empty_batch(1, 10, 3)) + bytes(last))
        async with following(found, sender):
            assert await asyncio.wait_for(sender.asked, 30) == 11
        assert await offsets(found.log) == [0, 1, 2, 10]


async def test_gaps_that_kafkas_compaction_left_become_empty_batches(tmp_path: Path) -> None:
    """A replica of the copy would refuse a batch that does not begin where its log ends."""
    async with partition(tmp_path / "copy", (1, 2), (1, 2)) as copy, partition(tmp_path / "new", (1, 2), (1, 2)) as new:
        send(copy)
        await append_fetched(copy, single_records(5, 6, 9), fills_gaps=True)
        assert await offsets(copy.log) == [0, 5, 6, 9]
        await append_fetched(new, b"".join((await copy.log.reader.read(0, 10_000, 10)).buffers))
        assert await offsets(new.log) == [0, 5, 6, 9]


async def test_new_replica_handles_a_log_start_offset_inside_a_batch(tmp_path: Path) -> None:
    """DeleteRecords takes any offset, and records are sent in whole batches."""
    batch = build_batch([Record(0, 1_000, None, b"x")] * 5)
    stamp(batch, 0, 10, 4)
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        await found.replica.reset_to(12)
        async with following(found, Sender(bytes(batch), high_watermark=15, log_start_offset=12)) as sender:
            assert await asyncio.wait_for(sender.asked, 30) == 15
        assert found.log.log_start_offset == 12
        assert await offsets(found.log) == [12, 13, 14]


async def test_empty_follower_resets_its_log_if_it_is_ahead_of_the_leader(tmp_path: Path) -> None:
    """An unclean election has made a replica the leader that lacks records, which were deleted here."""
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        await found.replica.reset_to(12)
        async with following(found, Sender(log_start_offset=3, error=ErrorCode.OFFSET_OUT_OF_RANGE)) as sender:
            assert await asyncio.wait_for(sender.asked, 30) == 3
        assert found.log.log_start_offset == 3


async def test_follower_ignores_batches_newer_than_its_current_leader_epoch(tmp_path: Path) -> None:
    """It follows the later one by now, and may have truncated records that this replica still has (KAFKA-18723)."""
    batch = build_batch([Record(0, 1_000, None, b"x")])
    stamp(batch, 0, 1, 5)
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        send(found)
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        async with following(found, Sender(bytes(batch), high_watermark=2)) as sender:
            assert await asyncio.wait_for(sender.asked, 30) == 1
        assert found.log.last_epoch == 3


class Quiet(Leader):
    """Has no news for its follower, and changes the follower's log before the last of its answers."""

    def __init__(self, answers: int, change: Callable[[], Any]) -> None:
        super().__init__()
        self._left = answers
        self._change = change
        self.requests: list[FetchRequest] = []

    async def request(self, node_id: int, request: FetchRequest, **more: Any) -> Any:
        self.requests.append(request)
        if not self._left:
            self.asked.set_result(len(self.requests))
            await asyncio.Event().wait()
        self._left -= 1
        if not self._left and (changing := self._change()) is not None:
            await changing
        return FetchResponse(session_id=5)


class CountingThrottle(ReplicationThrottle):
    """Is asked about each partition that the fetcher looks at."""

    polls = 0

    def is_throttled(self, partition: Partition) -> bool:
        self.polls += 1
        return super().is_throttled(partition)


async def test_incremental_fetch_omits_unchanged_partitions(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        send(found)
        await found.replica.until_durable()
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        throttle = CountingThrottle(1, lambda: 1 << 30, RealRuntime().clock.monotonic)
        async with following(found, leader := Quiet(9, lambda: None), throttle):
            assert await asyncio.wait_for(leader.asked, 30) == 10
    assert [len(each.topics) for each in leader.requests] == [1] + 9 * [0]
    assert throttle.polls == 1


async def test_follower_reports_its_new_log_start_offset_once_it_is_durable(tmp_path: Path) -> None:
    clock = RealRuntime().clock

    async def move_start() -> None:
        found.log.start.advance(1)
        assert found.replica.start_for_leader == 0, "a restart would bring the record back"
        await found.log.start.until_stored()

    leader = Quiet(9, move_start)
    throttle = ReplicationThrottle(1, lambda: 1 << 30, clock.monotonic)
    fetchers = ReplicaFetchers(
        1,
        lambda node: ReplicaFetcher(
            1, node, leader, clock, lambda: 7, throttle, ReplicaFetchSettings(), ProduceWindow()
        ),
    )
    async with partition(tmp_path, (1, 2), (1, 2), events=ReplicaEvents(log_changed=fetchers.log_changed)) as found:
        send(found)
        await found.replica.until_durable()
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        fetchers.update(found)
        await asyncio.wait_for(leader.asked, 30)
        await fetchers.stop()
    assert [topic.partitions[0].log_start_offset for each in leader.requests for topic in each.topics] == [0, 1]


class BriefThrottle(ReplicationThrottle):
    """Another fetcher has used up the budget. It is there again after the first partition was held."""

    exhausted = False

    @property
    def state(self) -> tuple[bool, bool]:
        return self.exhausted, False

    def is_throttled(self, partition: Partition) -> bool:
        held, self.exhausted = self.exhausted, False
        return held


async def test_briefly_throttled_follower_resumes_fetching(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        found.follow(image(4, (1, 2), (2,), leader=2))
        throttle = BriefThrottle(1, lambda: 1 << 30, RealRuntime().clock.monotonic)
        async with following(found, leader := Leader(), throttle):
            throttle.exhausted = True
            assert await asyncio.wait_for(leader.asked, 10) == 0


async def test_former_leader_fetches_only_after_its_own_appends_are_durable(tmp_path: Path) -> None:
    """The new leader would count on it, and call it committed."""
    async with partition(tmp_path, (1, 2), (1, 2), sprawl_durability="fsync") as found:
        disk = Faulty(found.log)
        disk.may_sync.clear()
        send(found)
        found.log.write_pending()
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        leader = Leader()
        async with following(found, leader):
            for _ in range(20):
                await asyncio.sleep(0)
            early, durable = leader.asked.done(), found.log.durable_offset
            disk.may_sync.set()
            assert not early
            assert durable == 0
            assert await asyncio.wait_for(leader.asked, 30) == 1
            assert found.log.durable_offset == 1


async def test_fetch_offset_excludes_records_rolled_back_by_a_full_disk(tmp_path: Path) -> None:
    """The next fetch is encoded while the disk syncs, and names the offset after them."""
    async with partition(tmp_path, (1, 2), (1, 2), sprawl_durability="fsync") as found:
        Faulty(found.log).appending = disk_full
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        batch = memoryview(build_batch([Record(0, 1_000, None, b"x")]))
        stamp(batch, 0, 0, 4)
        found.log.append_replicated(batch, headers(batch))
        leader = Leader()
        leader.when_prepared = found.log.write_pending
        async with following(found, leader):
            assert await asyncio.wait_for(leader.asked, 30) == 0


@pytest.mark.parametrize(("error", "level"), [("UNKNOWN_TOPIC_ID", "INFO"), ("KAFKA_STORAGE_ERROR", "WARNING")])
async def test_fetch_errors_from_stale_metadata_are_not_logged_as_warnings(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, error: str, level: str
) -> None:
    caplog.set_level("INFO", "sprawl.broker.partitions.fetcher")
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        sender = Sender(error=ErrorCode[error])
        async with following(found, sender):
            await asyncio.wait_for(sender.asked, 30)
    assert [each.levelname for each in caplog.records if error in each.getMessage()] == [level]


@pytest.mark.parametrize(
    "response",
    [
        {"records": single_records(1)[:-1] + b"y", "high_watermark": 2},
        {"error": ErrorCode.OFFSET_OUT_OF_RANGE, "log_start_offset": -1},
        {"error": ErrorCode.OFFSET_OUT_OF_RANGE, "log_start_offset": 1},
        {"error": ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE},
    ],
    ids=["wrong checksum", "unknown log start", "log start at the fetch offset", "unknown tier end"],
)
async def test_follower_keeps_its_log_and_retries_after_an_unusable_response(tmp_path, response):
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        send(found)
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        async with following(found, Sender(**response)) as sender:
            assert await asyncio.wait_for(sender.asked, 30) == 1
        assert await offsets(found.log) == [0]


async def test_follower_does_not_restart_at_the_tier_end_while_the_bucket_lacks_its_records(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        await send(found, all_replicas=False).wait()
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        found.unified_log.remote_log = Mock(resume_point_now=lambda: Mock(offset=9), can_replace=lambda *_: False)
        async with following(found, Sender(error=ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE)) as sender:
            assert await asyncio.wait_for(sender.asked, 30) == 1
        assert await offsets(found.log) == [0]


async def test_failed_fetcher_is_replaced_with_all_its_partitions(tmp_path):
    clock = RealRuntime().clock
    throttle = ReplicationThrottle(1, lambda: 1 << 30, clock.monotonic)
    leader = Leader()
    peers = iter([Mock(request=Mock(side_effect=RuntimeError("a bug"))), leader])
    fetchers = ReplicaFetchers(
        1,
        lambda node: ReplicaFetcher(
            1, node, next(peers), clock, lambda: 7, throttle, ReplicaFetchSettings(), ProduceWindow()
        ),
    )
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        fetchers.update(found)
        assert await asyncio.wait_for(leader.asked, 30) == 0
        await fetchers.stop()


@pytest.mark.parametrize(("isr", "kept"), [((1, 2), [0, 1]), ((2,), [])], ids=["in sync", "out of sync"])
async def test_truncation_below_an_expired_tombstone_empties_no_in_sync_follower(tmp_path: Path, isr, kept) -> None:
    """An unclean election leaves the recorded expiry past the end of the log, where new records reuse its offsets."""
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        await found.log.bounds.record_expiry(1_000)
        for _ in range(3):
            send(found)
        await found.log.make_stable()
        found.follow(image(4, (1, 2), isr, leader=2))
        found.replica.adopt_leader_offsets(2, 0)
        await ReplicaFetcher._truncate(Mock(_refetch=partial(ReplicaFetcher._refetch, Mock(_leader=2))), found, 3, 2)
        assert await offsets(found.log) == kept
