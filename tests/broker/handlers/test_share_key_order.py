"""Share groups with `share.key.order.mode`, over a real partition."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from sprawl.broker.share.queue_reading import QueueBatchCache
from sprawl.broker.share.record_states import DeliverySettings
from sprawl.broker.share.share_sessions import CLOSING
from sprawl.records.reading.mask_rules import MaskRules
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch, headers, read_header, records_of
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.handlers.key_order import offsets, ordered, produce
from tests.broker.handlers.sharing import ACCEPT, LONG_MS, REJECT, RELEASE, Member, shared
from tests.broker.partitions.transactional import begin, end
from tests.broker.share.states import TOPIC
from tests.storage.cleanup.compacting import compact
from tests.storage.conftest import config
from tools.simulate.planting import Mutant, planted


async def test_only_one_record_per_key_is_acquired_at_a_time(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a", "b", "a", "a", "c", "b")
        first, second = Member(node), Member(node, "m2", 2)
        assert offsets(await first.fetch()) == [0, 1, 4]
        assert await second.fetch() == []
        assert await first.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE
        assert offsets(await second.fetch()) == [2]
        assert await first.acknowledge((1, 1, REJECT)) is ErrorCode.NONE
        assert offsets(await first.fetch()) == [5]


async def test_acknowledging_fetch_returns_the_next_record_of_the_key(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a", "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.fetch((0, 0, ACCEPT), max_wait_ms=LONG_MS) == [(1, 1, 1)]
        assert await member.fetch((1, 1, ACCEPT), max_wait_ms=LONG_MS) == [(2, 2, 1)]


async def test_a_released_record_comes_before_the_next_one_of_its_key(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a", "a", "b")
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 2]
        assert await member.fetch((0, 0, RELEASE), max_wait_ms=LONG_MS) == [(0, 0, 2)]
        assert await member.fetch((0, 0, ACCEPT), max_wait_ms=LONG_MS) == [(1, 1, 1)]


async def test_null_keys_are_unordered_but_empty_keys_are_ordered(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, None, None, "", "")
        assert offsets(await Member(node).fetch()) == [0, 1, 2]


async def test_key_stays_blocked_until_its_acknowledgement_is_persisted(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a", "a")
        first, second = Member(node), Member(node, "m2", 2)
        assert await first.fetch() == [(0, 0, 1)]
        node.states.latency = lambda: 3600.0
        waiting = asyncio.create_task(first.acknowledge((0, 0, ACCEPT)))
        await asyncio.sleep(0.01)
        assert await second.fetch() == []
        waiting.cancel()


@on_virtual_time
async def test_reaching_the_delivery_limit_unblocks_the_key(tmp_path: Path) -> None:
    settings = DeliverySettings(delivery_limit=2, lock_ms=10)  # expires before a lock holder's fetch ends, at 20 ms
    async with ordered(tmp_path, settings=settings) as node:
        await produce(node.led, "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.fetch(max_wait_ms=LONG_MS) == [(0, 0, 2)]
        assert await member.fetch(max_wait_ms=LONG_MS) == [(1, 1, 1)]


@pytest.mark.parametrize("codec", list(Codec))
async def test_response_is_at_most_twice_the_size_of_its_acquired_records(tmp_path: Path, codec: Codec) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, *"abbbbbbbbbbc", size=1000, compression=codec)
        member = Member(node)
        response = await member.raw_fetch()
        (found,) = response.responses[0].partitions
        assert [(each.first_offset, each.last_offset) for each in found.acquired_records] == [(0, 1), (11, 11)]
        batches = headers(found.records or b"")
        sent = [record.offset for at, _ in batches for record in records_of(found.records or b"", at)]
        assert sent == ([0, 1, 11] if codec is Codec.NONE else list(range(12))), "the whole batch is smaller"
        assert len(found.records or b"") <= 2 * 3 * 1_020
        assert [header.next_offset for _, header in batches] == [12], "clients go on behind the whole batch"


async def test_a_new_leader_keeps_the_order(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a", "b", "a", "b", "c")
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 1, 4]
        assert await member.acknowledge((1, 1, ACCEPT), (4, 4, ACCEPT)) is ErrorCode.NONE
        node.partitions.stop()
        other = Member(node, "m2", 2)
        assert offsets(await other.fetch()) == [3], "the first member still has its lock"
        assert await member.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE
        assert offsets(await other.fetch()) == [2]


async def test_enabling_key_order_applies_to_already_acquired_records(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": "off"}) as node:
        await produce(node.led, "a", "a", "b", "a")
        first, second = Member(node), Member(node, "m2", 2)
        assert await first.fetch(max_records=2, share_acquire_mode=1) == [(0, 1, 1)]
        node.set_group(**{"share.key.order.mode": "strict"})
        assert await second.fetch() == [(2, 2, 1)]
        assert await first.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        assert await second.fetch() == [], "the first member still has another record of the key"
        assert await first.acknowledge((1, 1, ACCEPT)) is ErrorCode.NONE
        assert await second.fetch() == [(0, 0, 2)]
        node.set_group()
        assert await first.fetch() == [(3, 3, 1)], "without an order"


async def test_new_leader_rebuilds_key_order_for_unacknowledged_records(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": "off"}) as node:
        await produce(node.led, "a", "b", "a", "c")
        member = Member(node)
        await member.fetch()
        assert await member.acknowledge((1, 1, ACCEPT), (3, 3, ACCEPT)) is ErrorCode.NONE
        node.set_group(**{"share.key.order.mode": "strict"})
        node.partitions.stop()
        assert await Member(node, "m2").fetch() == [(0, 0, 1)]


async def test_records_of_aborted_transactions_never_hold_up_a_key(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.isolation.level": "read_committed"}) as node:
        await begin(node.led)  # 0, with the key "key"
        end(node.led, commit=False)  # 1
        await produce(node.led, "key", "key")  # 2, 3
        assert await Member(node).fetch() == [(2, 2, 1)]


@on_virtual_time
async def test_a_deleted_record_frees_its_key(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.release.backoff.mode": "fixed"}) as node:
        await produce(node.led, "a", "a")
        await produce(node.led, "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        node.led.delete_records(2)
        assert await member.fetch(max_wait_ms=LONG_MS) == [(2, 2, 1)]


async def test_rejected_record_is_dead_lettered_and_unblocks_its_key(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"errors.deadletterqueue.topic.name": "dlq.orders"}) as node:
        await produce(node.led, "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.fetch((0, 0, REJECT), max_wait_ms=LONG_MS) == [(1, 1, 1)]
        assert [letters[:2] for letters in node.letters] == [(0, 1)]


def test_planted_bug_that_blocks_a_dead_lettered_key_is_caught(tmp_path: Path) -> None:
    written = "sprawl.broker.share.queued_share_partition:QueuedSharePartition.written"
    bug = Mutant("", written, "ended += offsets", "ended += [] if state is RecordState.ARCHIVING else offsets")
    with planted(bug), pytest.raises(AssertionError):
        on_virtual_time(test_rejected_record_is_dead_lettered_and_unblocks_its_key)(tmp_path)


@on_virtual_time
async def test_release_backoff_blocks_only_the_records_key(tmp_path: Path) -> None:
    pause = {"share.release.backoff.mode": "exponential", "share.release.backoff.ms": "50"}
    settings = DeliverySettings(max_locks=2)
    async with ordered(tmp_path, settings=settings, **pause) as node:
        await produce(node.led, *"aabcd")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1), (2, 2, 1)]
        assert await member.fetch((0, 0, RELEASE), (2, 2, ACCEPT), max_wait_ms=LONG_MS) == [(3, 4, 1)]
        assert await member.fetch((3, 4, ACCEPT), max_wait_ms=LONG_MS) == [(0, 0, 2)]


@on_virtual_time
async def test_release_backoff_works_without_key_order(tmp_path: Path) -> None:
    pause = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "40"}
    async with shared(tmp_path, **pause) as node:
        await produce(node.led, *"aabcd")
        first, second = Member(node), Member(node, "m2", 2)
        assert await first.fetch(max_records=2) == [(0, 1, 1)]
        assert await first.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        assert await second.fetch() == [(2, 4, 1)]
        assert await second.fetch(max_wait_ms=LONG_MS) == [(0, 0, 2)]
        assert await first.acknowledge(epoch=CLOSING) is ErrorCode.NONE
        assert await second.fetch() == [(1, 1, 2)], "the consumer has closed, so there is no pause"


async def test_batch_mode_delivers_several_records_of_a_key_to_one_member(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": "batch"}) as node:
        await produce(node.led, *"aabab")
        first, second = Member(node), Member(node, "m2", 2)
        assert await first.fetch(max_records=3) == [(0, 2, 1)]
        assert await second.fetch() == []
        assert await first.acknowledge((0, 0, ACCEPT), (1, 1, RELEASE)) is ErrorCode.NONE
        assert await second.fetch() == [(1, 1, 2)], "a record that has failed comes alone"
        assert await second.acknowledge((1, 1, ACCEPT)) is ErrorCode.NONE
        assert await first.fetch() == [(3, 3, 1)]


@pytest.mark.parametrize("in_one_request", [True, False])
async def test_undeserializable_record_causes_one_redelivery_of_later_records_of_its_key(
    tmp_path: Path, in_one_request: bool
) -> None:
    """Java releases a record that its deserializer refuses, and hands the later ones to the application."""
    async with ordered(tmp_path, **{"share.key.order.mode": "batch"}) as node:
        await produce(node.led, *"aabac")
        member = Member(node)
        assert await member.fetch() == [(0, 4, 1)]
        release = [(0, 0, RELEASE)]
        if not in_one_request:
            assert await member.acknowledge(release.pop()) is ErrorCode.NONE
        assert await member.acknowledge(*release, (1, 4, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE
        for deliveries in range(2, 6):
            assert await member.fetch() == [(0, 0, deliveries)]
            assert await member.acknowledge((0, 0, RELEASE)) is ErrorCode.NONE
        assert await member.fetch() == [(1, 1, 1), (3, 3, 1)], "their first delivery did not count"
        assert await member.acknowledge((1, 1, ACCEPT), (3, 3, ACCEPT)) is ErrorCode.NONE
        assert node.partitions.of_group("g")[0].records.start_offset == 5


async def test_release_at_the_delivery_limit_archives_the_record_despite_a_rejected_ack(tmp_path: Path) -> None:
    settings = DeliverySettings(delivery_limit=1)
    async with ordered(tmp_path, settings=settings, **{"share.key.order.mode": "batch"}) as node:
        await produce(node.led, "a", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 1, 1)]
        assert await member.acknowledge((0, 0, RELEASE), (1, 1, ACCEPT)) is ErrorCode.INVALID_RECORD_STATE
        assert await member.fetch() == [(1, 1, 1)]


async def test_a_busy_key_is_reported_while_it_advances(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, *["hot"] * 10_010)
        member = Member(node)
        for offset in range(3):
            assert await member.fetch() == [(offset, offset, 1)]
            assert [key.offset for key in node.partitions.stuck().values()] == [offset]
            assert await member.acknowledge((offset, offset, ACCEPT)) is ErrorCode.NONE
            assert node.partitions.stuck()


@pytest.mark.long
async def test_a_backlog_of_many_keys_is_not_reported(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, *(str(number % 100) for number in range(11_000)))
        assert await Member(node).fetch() == [(0, 99, 1)]
        assert node.partitions.stuck() == {}


async def test_records_of_a_key_accepted_together_are_not_redelivered(tmp_path: Path) -> None:
    async with ordered(tmp_path, **{"share.key.order.mode": "batch"}) as node:
        await produce(node.led, "a", "b", "a")
        member = Member(node)
        assert await member.fetch() == [(0, 2, 1)]
        assert await member.acknowledge((0, 2, ACCEPT)) is ErrorCode.NONE
        assert await member.fetch() == []


@pytest.mark.parametrize(("may_alter", "keys"), [(False, [None, "bob"]), (True, ["ada", "bob"])])
async def test_waiting_dead_letters_keep_the_key_mask_of_their_topic(tmp_path, may_alter, keys):
    async with ordered(tmp_path) as node:
        letters = [(b"ada", b"patients"), (b"bob", b"orders")] * 2
        records = [Record(0, 1_000, key, b"v", [("__dlq.errors.topic", origin)]) for key, origin in letters]
        view = memoryview(build_batch(records))
        await node.led.append(view, read_header(view), all_replicas=True).wait()
        assert offsets(await Member(node).fetch()) == [0, 1]
        [share] = node.partitions.of_group("g")
        waiting = await share.waiting(10, MaskRules(["patients:key"], may_alter=lambda _: may_alter))
        assert [record.key for record in waiting] == keys


async def test_waiting_records_report_their_wait_reason(tmp_path: Path) -> None:
    pause = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000"}
    async with ordered(tmp_path, **pause) as node:
        await produce(node.led, *"aabbc")
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 2, 4]
        assert await member.acknowledge((2, 2, RELEASE)) is ErrorCode.NONE
        [share] = node.partitions.of_group("g")
        found = await share.waiting(10, MaskRules([], may_alter=lambda _: False))
        assert [(each.offset, each.key, each.reason, each.behind) for each in found] == [
            (1, "a", "key", 0),
            (2, "b", "pause", None),
            (3, "b", "key", 2),
        ]
        behind_member, paused, behind_pause = found
        assert (behind_member.member_id, behind_pause.member_id) == ("m1", None)
        assert (paused.deliveries, behind_member.pause_seconds) == (1, None)
        assert 40 < min(paused.pause_seconds or 0, behind_pause.pause_seconds or 0) <= 72
        assert [each.offset for each in await share.waiting(1, MaskRules([], may_alter=lambda _: False))] == [1]
        [(*_, summary)] = node.partitions.summaries()
        assert (summary.locked, summary.waiting, summary.paused) == (2, 2, 1)


async def test_key_that_blocks_a_partition_is_reported_by_offset(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.broker.share.key_order.CROWDED", 0)
    monkeypatch.setattr("sprawl.broker.share.delivery_queue.MAX_RUNS", 1)
    monkeypatch.setattr("sprawl.broker.share.delivery_queue._BUSY_KEY_THRESHOLD", 3)
    monkeypatch.setattr("sprawl.broker.share.queue_reading._PIECE_BYTES", 1)
    async with ordered(tmp_path) as node:
        for keys in ("ab", "bbb", "c"):
            await produce(node.led, *keys)
        first, second = Member(node), Member(node, "m2", 2)
        assert offsets(await first.fetch(max_records=2)) == [0, 1]
        assert offsets(await second.fetch()) == [], "5 is not read any more"
        assert {place: str(each) for place, each in node.partitions.stuck().items()} == {
            ("g", "orders", 0): "the key of the record at offset 1"
        }
        assert await first.acknowledge((1, 1, ACCEPT)) is ErrorCode.NONE
        assert await first.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE
        assert offsets(await second.fetch()) == [2]
        assert offsets(await second.fetch((2, 2, ACCEPT), max_wait_ms=LONG_MS)) == [3, 5]
        assert node.partitions.stuck() == {}


async def test_response_contains_every_acquired_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients acknowledge a missing record as a gap, and it would be lost."""
    async with ordered(tmp_path) as node:
        for key in "abac":
            await produce(node.led, key)
        first, second = Member(node), Member(node, "m2", 2)
        assert offsets(await first.fetch(max_records=2)) == [0, 1]
        [share] = node.partitions.of_group("g")
        assert share.reader is not None
        share.reader._cache = QueueBatchCache()
        read, asked, may_read = node.led.read, asyncio.Event(), asyncio.Event()

        async def read_slowly(*arguments: Any) -> Any:
            asked.set()
            await may_read.wait()
            return await read(*arguments)

        monkeypatch.setattr(node.led, "read_now", lambda *_: None)  # the records are not in memory
        monkeypatch.setattr(node.led, "read", read_slowly)
        waiting = asyncio.create_task(second.raw_fetch())
        await asked.wait()
        assert await first.acknowledge((0, 1, RELEASE)) is ErrorCode.NONE
        may_read.set()
        (found,) = (await waiting).responses[0].partitions
        records = found.records or b""
        sent = [record.offset for at, _ in headers(records) for record in records_of(records, at)]
        given = [(each.first_offset, each.last_offset, 0) for each in found.acquired_records]
        assert offsets(given) == sorted(set(sent)) == sent


async def test_compaction_frees_the_key_of_a_paused_record(tmp_path: Path) -> None:
    pause = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000"}
    async with ordered(tmp_path, **pause) as node:
        compacted = {"cleanup_policy": "compact", "internal_segment_bytes": "4000", "min_cleanable_dirty_ratio": "0"}
        node.led.log.apply_config(config(**compacted))
        await produce(node.led, "a")
        for _ in range(3):
            await produce(node.led, "a", size=3000)
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        waiting = asyncio.create_task(member.fetch((0, 0, RELEASE), max_wait_ms=LONG_MS))
        await asyncio.sleep(0.05)
        assert await compact(node.led.log)
        [(first, _, count)] = await waiting
        assert (first > 0, count) == (True, 1)


@on_virtual_time
async def next_of_a_key(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "a", "a", "b", "b")
        first, second, time = Member(node), Member(node, "m2", 2), asyncio.get_running_loop().time
        assert offsets(await first.fetch()) == [0, 2]
        waiting = asyncio.create_task(second.fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(1)
        assert await first.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE
        stored = time()
        assert await waiting == [(1, 1, 1)]
        assert time() - stored < 0.01

        began = time()
        assert await first.fetch(max_wait_ms=LONG_MS) == []
        assert time() - began < 0.05, "the member could not acknowledge 2 meanwhile, for which 3 waits"
        assert await first.acknowledge((2, 2, ACCEPT)) is ErrorCode.NONE
        assert await first.fetch() == [(3, 3, 1)]
        began = time()
        assert await second.fetch(max_wait_ms=500) == []
        assert time() - began >= 0.5, "nobody waits for its record"


def test_the_next_record_of_a_key_follows_at_once(tmp_path: Path) -> None:
    next_of_a_key(tmp_path)


async def test_offset_reset_redelivers_all_records_in_key_order(tmp_path: Path) -> None:
    pause = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000"}
    async with ordered(tmp_path, **pause) as node:
        await produce(node.led, *"aabb")
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 2]
        assert await member.fetch((0, 0, ACCEPT), (2, 2, RELEASE), max_wait_ms=LONG_MS) == [(1, 1, 1)]
        assert await member.acknowledge((1, 1, ACCEPT), epoch=CLOSING) is ErrorCode.NONE
        assert await node.states.client.initialize("g", 2, {(TOPIC, 0): 0}) == {(TOPIC, 0): None}
        again = Member(node, "m2", 2)
        assert await again.fetch() == [(0, 0, 1), (2, 2, 1)]
        assert await again.fetch((0, 0, ACCEPT), (2, 2, ACCEPT), max_wait_ms=LONG_MS) == [(1, 1, 1), (3, 3, 1)]


@pytest.mark.parametrize("order", ["strict", "batch"])
async def test_hot_key_does_not_block_other_keys_even_after_a_leader_change(tmp_path: Path, order: str) -> None:
    async with asyncio.timeout(60), ordered(tmp_path, **{"share.key.order.mode": order}) as node:
        for _ in range(30):
            await produce(node.led, *["hot"] * 2_000)
        await produce(node.led, "cold", "hot", "cold")
        slow, other = Member(node), Member(node, "m2", 2)
        assert await slow.fetch(max_records=1) == [(0, 0, 1)]
        assert await other.fetch(max_records=1, max_wait_ms=LONG_MS) == [(60_000, 60_000, 1)]
        assert await other.acknowledge((60_000, 60_000, ACCEPT)) is ErrorCode.NONE
        [(*_, summary)] = node.partitions.summaries()
        assert summary.waiting == 60_000

        node.partitions.stop()
        assert await Member(node, "m3", 3).fetch(max_wait_ms=LONG_MS) == [(60_002, 60_002, 1)]


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.ZSTD])
async def test_hot_key_with_evicted_batches_is_delivered_in_order_without_blocking_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, codec: Codec
) -> None:
    monkeypatch.setattr("sprawl.broker.share.key_order.CROWDED", 4)
    monkeypatch.setattr("sprawl.broker.share.queue_reading._MAX_CACHED_POSITIONS", 1)
    monkeypatch.setattr("sprawl.broker.share.queue_reading._REREAD_BYTES", 1)
    async with ordered(tmp_path) as node:
        for keys in ("aaaaaaaa", "aaba", "aaaa"):
            await produce(node.led, *keys, compression=codec)
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 10]
        for earlier, offset in pairwise((*range(10), *range(11, 16))):
            assert await member.fetch((earlier, earlier, ACCEPT), max_wait_ms=LONG_MS) == [(offset, offset, 1)]


async def test_stored_state_is_bounded_and_the_oldest_records_are_still_delivered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.broker.share.queued_share_partition.MAX_STORED_RANGES", 5)
    async with ordered(tmp_path, settings=DeliverySettings(max_locks=4)) as node:
        await produce(node.led, *"ab" * 20)
        slow, other = Member(node), Member(node, "m2", 2)
        assert await slow.fetch(max_records=1) == [(0, 0, 1)]

        async def finish_all() -> list[int]:
            finished: list[int] = []
            while acquired := offsets(await other.fetch()):
                assert await other.acknowledge(*((offset, offset, ACCEPT) for offset in acquired)) is ErrorCode.NONE
                finished += acquired
            return finished

        assert await finish_all() == [1, 3, 5, 7], "the lock on offset 0 is a range too"
        assert [key.offset for key in node.partitions.stuck().values()] == [0]
        node.partitions.stop()
        other = Member(node, "m3", 3)
        assert await other.fetch() == [], "a new leader knows the size of the state"
        assert await slow.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE
        assert sorted(await finish_all()) == [2, 4, 6, *range(8, 40)]
        assert node.partitions.stuck() == {}


async def test_compaction_removes_the_backlog_of_a_busy_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.broker.share.key_order.CROWDED", 2)
    async with ordered(tmp_path) as node:
        compacted = {"cleanup_policy": "compact", "internal_segment_bytes": "4000", "min_cleanable_dirty_ratio": "0"}
        node.led.log.apply_config(config(**compacted))
        await produce(node.led, *"aaaaabbaaa", size=300)
        await produce(node.led, "c", size=3000)
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 5, 10]
        assert await compact(node.led.log)
        [share] = node.partitions.of_group("g")
        share.reader._cache = QueueBatchCache()
        assert offsets(await member.fetch((0, 0, ACCEPT), (5, 5, ACCEPT), max_wait_ms=LONG_MS)) == [6, 9]
        [(*_, summary)] = node.partitions.summaries()
        assert summary.waiting == 0


async def test_trailing_transaction_marker_does_not_count_as_lag(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await begin(node.led)
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.acknowledge((0, 0, ACCEPT)) is ErrorCode.NONE
        end(node.led, commit=True)
        async with asyncio.timeout(30):
            while True:
                assert await member.fetch() == []
                state = (await node.states.client.summaries("g", [(TOPIC, 0)]))[TOPIC, 0]
                if state.start_offset + state.finished_records == 2:
                    break
