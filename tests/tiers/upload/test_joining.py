"""Small segments in the tier become few, with the same records."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.tiers.catalog.catalog import Entry, SegmentState
from sprawl.tiers.catalog.segments import LOG, TierSegment, object_name
from sprawl.tiers.upload.compacting import mergeable_entries
from sprawl.tiers.upload.joining import JoinLimits, segments_to_join
from tests.tiers.backups import backup_stands_still
from tests.tiers.diskless.diskless_cluster import DISKLESS, SETTINGS, restore_from_bucket
from tests.tiers.store_faults import bad_day
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.losses import NamedLosses
from tools.simulate.paces import ClientPace
from tools.simulate.workload import ClientStage
from tools.simulate.workloads.transfers import Transfers

QUARTER_MS = 15 * 60_000
DAY_MS = 86_400_000
MIB = 1 << 20
SMALL = {**DISKLESS, "diskless.segment.ms": "1000", "internal.segment.bytes": "1000000"}
OFTEN = SETTINGS | {"sprawl.tier.backup.interval.ms": "1000"}


def entry(number: int, size: int = 1000) -> Entry:
    segment = TierSegment(str(number), number, number + 1, size, (number + 1) * QUARTER_MS, ((0, number),))
    return Entry(segment, SegmentState.COPY_FINISHED, 0, 0, number + 1)


def uploaded(days: int, size: int, **configs: str) -> tuple[list[Entry], float]:
    """Returns the chain after a segment each quarter of an hour, and how often its bytes were copied."""
    limits = JoinLimits.of(TopicConfig.of({name.replace("_", "."): value for name, value in configs.items()}))
    chain, copied, count = [], 0, days * DAY_MS // QUARTER_MS
    for number in range(count):
        chain.append(entry(number, size))
        while sources := segments_to_join(chain[-40:], limits):
            total = sum(source.segment.size for source in sources)
            joined = replace(sources[-1].segment, base_offset=sources[0].segment.base_offset, size=total)
            first = chain.index(sources[0], max(0, len(chain) - 40))
            chain[first : first + len(sources)] = [replace(sources[-1], segment=joined)]
            copied += total
    return chain, copied / (count * size)


def test_a_month_of_small_segments_becomes_a_few_and_is_copied_four_times() -> None:
    chain, copies = uploaded(30, 1000, retention_ms="-1")
    assert len(chain) < 25
    assert copies <= 4
    assert max(each.end_offset - each.segment.base_offset for each in chain) * QUARTER_MS <= 7 * DAY_MS


def test_records_stay_at_most_a_fiftieth_longer_than_their_retention() -> None:
    chain, _ = uploaded(7, 1000, retention_ms=str(7 * DAY_MS))
    assert len(chain) < 100
    assert max(each.end_offset - each.segment.base_offset for each in chain) * QUARTER_MS <= 7 * DAY_MS / 50
    chain, _ = uploaded(7, 1000, retention_ms="-1", retention_bytes="1000000")
    assert 1000 < max(each.segment.size for each in chain) <= 1_000_000 / 50


@pytest.mark.parametrize(("policy", "is_merged_whole"), [("compact", True), ("compact,delete", False)])
def test_compaction_merges_no_segments_that_retention_would_delete_far_apart(policy, is_merged_whole) -> None:
    chain = [entry(number) for number in range(96)]
    config = TopicConfig.of({"cleanup.policy": policy, "retention.ms": str(DAY_MS)})
    merged = mergeable_entries(
        SimpleNamespace(chain=chain), chain[0], len(chain), config, chain[-1].segment.max_timestamp
    )
    assert len(merged) == 96 if is_merged_whole else len(merged) * QUARTER_MS <= DAY_MS / 8


def test_full_segments_are_never_copied() -> None:
    assert uploaded(2, 64 * MIB, retention_ms="-1")[1] == 0


@pytest.mark.parametrize("obstacle", ["gap", "cut", "no time", "compacted", "left out", "large"])
def test_a_join_stops_before(obstacle: str) -> None:
    chain = [entry(number) for number in range(14)]
    tenth = chain[10]
    changes = {"gap": {"base_offset": 11}, "cut": {"end_offset": 12}, "no time": {"max_timestamp": -1}}
    tenth.segment = replace(tenth.segment, **{**changes, "large": {"size": MIB // 4}}.get(obstacle, {}))
    compacted_until = 10 if obstacle == "compacted" else 0
    left_out = {"10"} if obstacle == "left out" else set()
    assert segments_to_join(chain, JoinLimits(MIB, 2**62), compacted_until, left_out) == chain[1:10]


async def until_joined(world: TieredWorld, count: int) -> None:
    await world.until(lambda: len(world.catalog().chain) <= count and world.states() == {SegmentState.COPY_FINISHED})


@pytest.mark.long
def test_joined_segments_have_all_records_although_leaders_die_and_the_store_fails() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, SMALL)
        world.produce(0.5)
        bad_day(world.faults)
        for node in (1, 2, 3):
            await world.acknowledged(len(world.seen.acknowledged) + 25)
            world.cluster.members[node].restart()
        world.faults.heal()
        world.cluster.members[1].restart()  # forgets the pause after a failed join
        world.cluster.members[2].restart()
        world.cluster.members[3].restart()
        await world.acknowledged(len(world.seen.acknowledged) + 40)
        await world.stop_producing()
        await until_joined(world, 20)  # of over 40; up to seven small ones stay beside each large one
        await world.read_back()

    run_tiered_cluster(1, story, nodes=3, settings=OFTEN, limit=600)


@pytest.mark.long
def test_aborted_transactions_stay_aborted() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3)
        settings = {**SMALL, "retention.ms": "-1"}
        stage = ClientStage(world.cluster, world.operator.names, ClientPace(1.0), settings_of=lambda _: settings)
        transfers = Transfers(stage)
        await transfers.begin()
        running = asyncio.create_task(transfers.run())
        await world.until(lambda: sum(world.tiering(node).counters.deleted_segments for node in (1, 2, 3)) >= 16)
        running.cancel()
        await asyncio.wait([running])
        for member in world.cluster.members.values():
            member.lose_caches()
            member.restart()
        await transfers.check(NamedLosses(world.world))

    run_tiered_cluster(2, story, nodes=3, settings=OFTEN)


def test_a_damaged_segment_is_left_out_and_the_others_are_joined() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, SMALL)
        world.produce(0.5)
        await world.until(lambda: len(world.catalog().chain) >= 4)
        damaged = world.catalog().chain[3]
        world.bucket.flip(object_name(world.leader.topic_id, 0, damaged.segment) + LOG, 15)  # the leader epoch
        await world.until(lambda: world.tiering(1).counters.deleted_segments >= 8)
        assert damaged in world.catalog().chain

    run_tiered_cluster(3, story, settings=OFTEN)


def test_a_restore_finds_segments_that_were_joined_after_the_backup() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, SMALL)
        world.produce(0.5)
        await world.until(lambda: len(world.catalog().chain) >= 4)
        await asyncio.sleep(1.5)
        with backup_stands_still():
            await world.until(lambda: world.tiering(1).counters.deleted_segments >= 10)
            await world.stop_producing()
            partition = await restore_from_bucket(world)
        assert (partition.topic, partition.missing) == (TOPIC, [])
        await world.read_back()

    run_tiered_cluster(4, story, settings=OFTEN)
