"""With default settings, an erasure removes every byte of a key's values from all copies, and nothing else."""

import asyncio
from functools import partial

import pytest

from sprawl.features.erasure.operations import ErasureStep
from sprawl.tiers.catalog.segments import LOG
from sprawl_protocol.records import Record
from tests.scenarios.deleted_topics import DISKLESS, PLAIN
from tests.scenarios.erasure import ERASED, SETTINGS, STAYS, TABLE, holders, produce
from tests.tiers.world import run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.links import send_records
from tools.simulate.planting import Mutant, planted
from tools.simulate.reading import read_log
from tools.simulate.workloads.erasures import erase_through

pytestmark = pytest.mark.long
BROKERS = SETTINGS | {
    "sprawl.table.url": "s3://shared/prefix",
    "sprawl.tier.backup.age.ms": "4000",
    "sprawl.tier.trash.ms": "86400000",
    "sprawl.tier.orphan.grace.ms": "3600000",
}
NEVER_COMPACTED = {"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000"}
QUEUE = {"errors.deadletterqueue.group.enable": "true"}
DELAYED = {"sprawl.deliver.to": TOPIC, "sprawl.deliver.after.ms": "200000"}
KEY = b"c12"


def erase(world, step=ErasureStep.WRITE, key=KEY):
    return erase_through(world.cluster.up[0], TOPIC, key, step)


async def fill(world, replicas, settings):
    """Writes two values of the erased key, two of another key, and a key that an application has deleted."""
    await world.start(replicas, NEVER_COMPACTED | settings)
    for number in [*range(20), 12, 3]:
        await produce(world, b"c%d" % number, ERASED if number == 12 else STAYS)
    await produce(world, b"c5", None)
    await asyncio.sleep(15)


async def write(world, topic, key, value, origin=None):
    headers = [] if origin is None else [("__dlq.errors.topic", origin.encode())]
    record = Record(0, world.world.driver.runtime.clock.wall_ms(), key, value, headers)
    return await send_records(world.operator.links, topic, 0, [record])


async def must_erase(world):
    erasure = await erase(world)
    assert (erasure.readable, erasure.gaps) == (False, [])
    assert holders(world, ERASED) == []
    return erasure


@pytest.mark.parametrize(
    ("nodes", "settings", "places"),
    [
        (3, PLAIN, {"disk"}),
        (3, {}, {"tier", "second region"}),
        (1, PLAIN | TABLE, {"disk", "table"}),
        (1, PLAIN | TABLE | {"sprawl.table.mode": "upsert"}, {"disk", "table"}),
        (1, DISKLESS, {"disk", "journal"}),
        (3, {"cleanup.policy": "delete"}, {"tier", "second region"}),
    ],
    ids=["replicas", "buckets", "table", "upsert table", "journal", "not compacted"],
)
def test_erasure_removes_the_values_of_its_key_and_no_other_record(nodes, settings, places):
    async def story(world):
        await fill(world, nodes, settings)
        before = await read_log(world.operator.links, TOPIC)
        erasure = await must_erase(world)
        assert places <= {copy.place for copy in erasure.copies}
        after = await read_log(world.operator.links, TOPIC)
        tombstones = {} if settings.get("cleanup.policy") == "delete" else {max(before) + 1: b""}
        assert after == {offset: value for offset, value in before.items() if ERASED not in value} | tombstones
        if "table" in places and settings["sprawl.table.mode"] != "upsert":
            deleted_by_application = await erase(world, ErasureStep.PLAN, b"c5")
            assert [copy.records for copy in deleted_by_application.copies if copy.place == "table"] == [1]
            await produce(world, b"c40", b"later@example.org")
            await world.until(lambda: any(".parquet" in name for name in holders(world, b"later@")))

    run_tiered_cluster(1, story, nodes=nodes, settings=BROKERS, limit=900)


def test_erasure_reaches_a_disabled_table_and_invalid_rows():
    async def story(world):
        await fill(world, 1, PLAIN | TABLE)
        await write(world, TOPIC, KEY, b"no JSON: " + ERASED)
        await world.until(lambda: any("invalid/" in name for name in holders(world, ERASED)))
        await world.alter(TOPIC, {"sprawl.table.mode": "off"})
        await must_erase(world)
        assert any(".parquet" in name for name in holders(world, STAYS))

    run_tiered_cluster(2, story, settings=BROKERS)


@pytest.mark.parametrize("tiering", [PLAIN, {}], ids=["on disk", "tiered"])
def test_erasure_removes_dead_letters_and_waiting_records_of_its_topic_only(tiering):
    async def story(world):
        await fill(world, 3, PLAIN)
        await world.make_topic(3, tiering | QUEUE, "dlq.all")
        await world.make_topic(3, tiering | DELAYED, "later")
        await asyncio.sleep(3)
        await write(world, "dlq.all", b"only-copies", ERASED, origin=TOPIC)
        kept = await write(world, "dlq.all", b"only-copies", STAYS, origin="another")
        await write(world, "later", b"only-copies", ERASED)
        await write(world, "later", b"c1", b"arrives")
        await asyncio.sleep(15)
        check = await erase(world, ErasureStep.CHECK, b"only-copies")
        assert (check.readable, {copy.topic for copy in check.copies}) == (True, {"dlq.all", "later"})

        assert (await erase(world, key=b"only-copies")).readable is False
        await must_erase(world)
        assert list(await read_log(world.operator.links, "dlq.all")) == [kept]
        await asyncio.sleep(200)
        assert b"arrives" in (await read_log(world.operator.links, TOPIC)).values()
        assert holders(world, ERASED) == []

    run_tiered_cluster(3, story, nodes=3, settings=BROKERS, limit=900)


def test_erasure_rewrites_a_segment_in_a_catalog_page():
    async def story(world):
        await world.start(1, {"internal.segment.bytes": "400", "local.retention.bytes": "400"})
        for number in range(30):
            await produce(world, b"c%d" % number, ERASED if number == 12 else STAYS)
        await world.until(lambda: world.catalog().page_at(12) is not None)
        await must_erase(world)
        assert set(await read_log(world.operator.links, TOPIC)) == set(range(30)) - {12}

    run_tiered_cluster(7, story, settings=BROKERS | {"sprawl.tier.page.segments": "4"})


def test_erasure_fails_while_a_replica_is_offline_and_succeeds_when_repeated():
    async def story(world):
        await fill(world, 3, PLAIN)
        follower = world.cluster.members[next(node for node, led in world.replicas().items() if not led.leading)]
        follower.crash()
        await asyncio.sleep(15)
        erasure = await erase(world)
        assert erasure.readable is None
        assert any(f"broker {follower.node_id} " in gap for gap in erasure.gaps)
        follower.start()
        await asyncio.sleep(15)
        await must_erase(world)

    run_tiered_cluster(4, story, nodes=3, settings=BROKERS)


def test_value_that_is_written_during_an_erasure_is_kept_and_reported():
    async def story(world):
        await fill(world, 1, {})
        leader = world.leader
        end = leader.log.log_end_offset
        erasing = asyncio.ensure_future(erase(world))
        while leader.log.log_end_offset == end:
            await asyncio.sleep(0.0001)
        await produce(world, KEY, b"new@example.org")
        assert (await erasing).readable is True
        assert any(b"new@" in value for value in (await read_log(world.operator.links, TOPIC)).values())

    run_tiered_cluster(5, story, settings=BROKERS)


def test_segment_outside_the_catalog_is_not_deleted_before_it_is_in_the_trash():
    async def story(world):
        await fill(world, 1, {})
        name = next(name for name in holders(world, ERASED) if name.startswith("bucket:") and name.endswith(LOG))
        stored = name.removeprefix("bucket:")
        orphan = stored.removesuffix(LOG)[:-4] + "0000" + LOG
        await world.store.put(orphan, world.bucket.objects[stored][0])
        erasure = await erase(world)
        assert (erasure.readable, orphan in world.bucket.objects) == (True, True)

    run_tiered_cluster(6, story, settings=BROKERS, limit=900)


_REMOVAL = "sprawl.features.erasure.removal:KeyRemoval"
_OTHER_TOPICS = partial(test_erasure_removes_dead_letters_and_waiting_records_of_its_topic_only, PLAIN)
PLANTED = [
    (
        Mutant("erasure-removes-later-values", f"{_REMOVAL}.values_in", " if offset < end", ""),
        test_value_that_is_written_during_an_erasure_is_kept_and_reported,
    ),
    (
        Mutant("erasure-trusts-the-catalog", f"{_REMOVAL}._delete_if_discarded", "not is_discarded or ", ""),
        test_segment_outside_the_catalog_is_not_deleted_before_it_is_in_the_trash,
    ),
    (
        Mutant(
            "erasure-removes-letters-of-other-topics",
            "sprawl.features.erasure.findings:KeyFindings._matches",
            "self._origins.isdisjoint(origins_of(record))",
            "False",
        ),
        _OTHER_TOPICS,
    ),
    (
        Mutant(
            "erasure-keeps-the-delay-index",
            "sprawl.features.delays.feature:DelaysFeature._rebuild_index",
            "self.service is not None",
            "False",
        ),
        _OTHER_TOPICS,
    ),
]


@pytest.mark.parametrize(("bug", "guard"), PLANTED, ids=[bug.name for bug, _ in PLANTED])
def test_planted_bug_is_caught(bug, guard):
    with planted(bug), pytest.raises(AssertionError):
        guard()
