"""The end of a journal, and reading what its owner left."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container
from dataclasses import replace
from uuid import UUID

import pytest
from crc32c import crc32c

from sprawl.cluster.metadata.image import BrokerImage
from sprawl.tiers.diskless.objects import BadJournalObject, JournalHeader, JournalPart, key_of, seal_of, start_key
from sprawl.tiers.diskless.tails import find_left_records, list_journals, parts_of, seal, sweep
from sprawl.tiers.diskless.writer import raise_start
from sprawl.tiers.objects.deletion import without_history
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.records import Record, build_batch
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulated_runtime import Simulation

JOURNAL = "1-7-aa"
TOPIC = UUID(int=9)
ALIVE = BrokerImage(1, (), None, 7, fenced=False, incarnation=TOPIC)
FENCED = replace(ALIVE, fenced=True)
BATCH = bytes(build_batch([Record(0, 0, None, b"x")]))


def stored(number: int, sections: dict[int, bytes], until: int = 0) -> bytes:
    """`until`: number of the first object that was not stored yet."""
    parts = tuple(
        JournalPart(section, "orders", TOPIC, section, number, number + 1, len(data), crc32c(data))
        for section, data in sections.items()
    )
    return JournalHeader(JOURNAL, number, parts, stored=until).pack() + b"".join(sections.values())


def run_story(story: Callable[[ObjectStore, Bucket, StoreFaults], Awaitable[None]]) -> None:
    with Simulation(1) as world:
        runtime, bucket, faults = world.driver.runtime, Bucket(), StoreFaults()
        world.run(
            story(ObjectStore(Faulty(InMemory(bucket, runtime), faults, runtime), runtime), bucket, faults), limit=600
        )


async def swept(
    store: ObjectStore, named: Container[str], owner: BrokerImage | None, now_ms: int, grace_ms: int
) -> int:
    return await sweep(store, await list_journals(store), named, lambda _: owner, now_ms, grace_ms, without_history)


def test_a_header_survives_and_damage_is_found() -> None:
    packed = stored(3, {1: b"abc", 5: b"defg"})
    header, positions = JournalHeader.parse(packed)
    assert header.number == 3
    assert [packed[at : at + part.size] for part, at in zip(header.parts, positions, strict=True)] == [b"abc", b"defg"]
    assert JournalHeader.parse(packed, {5})[1] == positions[1:]
    for at in range(positions[0]):
        damaged = bytearray(packed)
        damaged[at] ^= 4
        with pytest.raises(BadJournalObject):
            JournalHeader.parse(damaged)


def test_a_seal_takes_the_first_free_number() -> None:
    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        for number in (0, 1, 2, 4):  # 3 was under way when its owner died, so 4 counts for nothing
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}))
        assert await seal(store, JOURNAL) == 3
        assert await seal(store, JOURNAL) == 3, "a second leader finds the same end"
        found = [data.tobytes() async for loaded in parts_of(store, JOURNAL, 3, {1}) for _, data in loaded]
        assert found == [BATCH] * 3
        await store.put(key_of(JOURNAL, 5), stored(5, {1: BATCH}))
        assert await seal(store, JOURNAL) == 3, "also if more objects of the dead owner arrive"
        assert len(bucket.objects) == 6

    run_story(story)


def test_no_record_is_lost_silently_with_its_object() -> None:
    async def story(store: ObjectStore, _: Bucket, __: StoreFaults) -> None:
        for number in (0, 1, 3, 4):  # 2 was deleted by hand, and 4 began after it was stored
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}, until=max(number - 1, 0)))
        for _ in range(2):
            found, damages = await find_left_records(store)
            assert [left.end_offset for (left,) in found.values()] == [2]
            assert "000000000002 in memory://bucket is missing" in damages[key_of(JOURNAL, 2)]
            with pytest.raises(BadJournalObject, match="000000000002 in .* is missing"):
                await seal(store, JOURNAL)

    run_story(story)


def test_a_seal_at_a_deleted_number_counts_for_nothing() -> None:
    """The sealer has read `start`, and sleeps while the owner deletes that object."""

    async def story(store: ObjectStore, _: Bucket, __: StoreFaults) -> None:
        await store.put(key_of(JOURNAL, 7), stored(7, {1: BATCH}))
        put, slept = store.put, False

        async def sleeping(key: str, *arguments: object, **named: object) -> object:
            nonlocal slept
            if not slept:
                slept = True
                await put(start_key(JOURNAL), b"7")
            return await put(key, *arguments, **named)  # type: ignore[arg-type]

        store.put = sleeping  # type: ignore[method-assign, assignment]
        assert await seal(store, JOURNAL) == 8

    run_story(story)


def test_a_missing_object_is_reported() -> None:
    async def story(store: ObjectStore, _: Bucket, __: StoreFaults) -> None:
        await store.put(key_of(JOURNAL, 1), stored(1, {1: BATCH}))
        with pytest.raises(BadJournalObject, match="000000000000 in .* is missing"):
            _ = [loaded async for loaded in parts_of(store, JOURNAL, 2, {1})]
        await store.put(start_key(JOURNAL), b"1")
        assert len([loaded async for loaded in parts_of(store, JOURNAL, 2, {1})]) == 1

    run_story(story)


def test_large_objects_are_read_in_part_and_damage_on_the_way_is_read_again() -> None:
    async def story(store: ObjectStore, _: Bucket, faults: StoreFaults) -> None:
        first, second = bytes(100_000), b"wanted" * 30_000
        await store.put(key_of(JOURNAL, 0), stored(0, {1: first, 2: second}))
        faults.flipped = 0.3
        found = [data.tobytes() async for loaded in parts_of(store, JOURNAL, 1, {2}) for _, data in loaded]
        assert found == [second]

    run_story(story)


def test_a_journal_without_partitions_is_deleted_and_its_seal_a_month_later() -> None:
    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        await store.put("journal/notes.txt", b"of a user")
        for number in range(3):
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}))
        now_ms = bucket.objects[key_of(JOURNAL, 2)][1].modified_ms
        hour = 3_600_000
        assert await swept(store, {JOURNAL}, None, now_ms + 2 * hour, hour) == 0, "a partition needs it"
        assert await swept(store, (), None, now_ms, hour) == 0, "it may be in use"
        assert await swept(store, (), ALIVE, now_ms + 2 * hour, hour) == 0, "its owner deletes its objects"
        await swept(store, (), None, now_ms + 2 * hour, hour)
        assert bucket.names() == [key_of(JOURNAL, 3), start_key(JOURNAL), "journal/notes.txt"]
        assert await seal(store, JOURNAL) == 3
        await swept(store, (), None, now_ms + 72 * hour, hour)
        assert len(bucket.names()) == 3, "its owner's machine may be suspended"
        await swept(store, (), FENCED, now_ms + 31 * 24 * hour, hour)
        assert len(bucket.names()) == 3, "its owner may sleep"
        await swept(store, (), None, now_ms + 31 * 24 * hour, hour)
        assert bucket.names() == ["journal/notes.txt"]

    run_story(story)


def test_an_object_that_was_under_way_is_deleted_behind_the_seal() -> None:
    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        for number in range(3):
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}))
        later = bucket.objects[key_of(JOURNAL, 2)][1].modified_ms + 7_200_000
        assert await swept(store, (), None, later, 3_600_000) == 3
        await store.put(key_of(JOURNAL, 4), stored(4, {1: BATCH}, until=3))  # its owner slept
        assert await swept(store, (), None, later, 3_600_000) == 1
        assert bucket.names() == [key_of(JOURNAL, 3), start_key(JOURNAL)]

    run_story(story)


def test_an_owner_that_slept_does_not_lower_the_start() -> None:
    """It knew that two of its objects are not needed. Then another node ended its journal and deleted all of them."""

    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        for number in range(5):
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}))
        later = bucket.objects[key_of(JOURNAL, 4)][1].modified_ms + 7_200_000
        assert await swept(store, (), None, later, 3_600_000) == 5
        await raise_start(store, JOURNAL, 2)
        assert await seal(store, JOURNAL) == 5, "otherwise a second seal takes number 2, and the first one is deleted"

    run_story(story)


def test_a_damaged_journal_keeps_no_other_from_being_deleted_or_restored() -> None:
    other = "2-8-bb"

    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        for number in range(3):
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}))
            await store.put(key_of(other, number), stored(number, {2: BATCH}))
        await store.put(key_of(JOURNAL, 1), bytes(1000))
        found, damages = await find_left_records(store)
        assert {index: left.end_offset for (_, index), (left,) in found.items()} == {1: 1, 2: 3}
        assert list(damages) == [key_of(JOURNAL, 1)]

        await store.put(key_of(JOURNAL, 3), bytes(5))  # smaller than a seal, so that its content must tell
        await swept(store, (), None, bucket.objects[key_of(other, 2)][1].modified_ms + 7_200_000, 3_600_000)
        assert [name for name in bucket.names() if other in name] == [key_of(other, 3), start_key(other)]
        assert len([name for name in bucket.names() if JOURNAL in name]) == 4

    run_story(story)


def test_a_restore_reads_the_records_of_a_journal_and_not_only_its_headers() -> None:
    """Otherwise it would succeed, and the first leader could not begin."""

    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        for number in range(3):
            data = stored(number, {1: BATCH})
            broken = data[:-1] + b"y" if number == 1 else data
            await store.put(key_of(JOURNAL, number), broken)
        found, damages = await find_left_records(store)
        assert [left.end_offset for (left,) in found.values()] == [1]
        assert list(damages) == [key_of(JOURNAL, 1)]
        assert (await find_left_records(store, deep=False))[1] == {}

    run_story(story)


def test_objects_of_users_among_the_journals_stop_no_node() -> None:
    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        theirs = ["journal/1-7-aa-copy/start", "journal/old/000000000001", f"journal/{JOURNAL}/old/000000000000"]
        for name in theirs:
            await store.put(name, b"x")
        await store.put(start_key("2-8-bb"), b"no number")
        await store.put(key_of("2-8-bb", 0), stored(0, {1: BATCH}))
        await store.put(key_of(JOURNAL, 0), stored(0, {1: BATCH}))
        later = bucket.objects[key_of(JOURNAL, 0)][1].modified_ms + 7_200_000

        def no_owner(journal: str) -> None:
            assert journal in (JOURNAL, "2-8-bb")

        assert await sweep(store, await list_journals(store), (), no_owner, later, 3_600_000, without_history) == 1
        assert set(theirs) < set(bucket.names())
        _found, damages = await find_left_records(store)
        assert ["2-8-bb/start in memory://bucket is not a number" in each for each in damages.values()] == [True]

    run_story(story)


def test_a_seal_below_the_start_hides_no_records_and_ends_no_live_journal() -> None:
    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        await store.put(key_of(JOURNAL, 4), seal_of(JOURNAL))  # 4 was deleted while its sealer slept
        await store.put(start_key(JOURNAL), b"5")
        for number in (5, 6):
            await store.put(key_of(JOURNAL, number), stored(number, {1: BATCH}))
        found, damages = await find_left_records(store)
        assert [(left.first, left.base_offset, left.end_offset) for (left,) in found.values()] == [(5, 5, 7)]
        assert not damages
        later = bucket.objects[key_of(JOURNAL, 6)][1].modified_ms + 7_200_000
        assert await swept(store, (), ALIVE, later, 3_600_000) == 0
        assert key_of(JOURNAL, 7) not in bucket.objects

    run_story(story)


def test_a_journal_that_grew_after_the_list_was_read_is_kept() -> None:
    async def story(store: ObjectStore, bucket: Bucket, _: StoreFaults) -> None:
        await store.put(key_of(JOURNAL, 0), stored(0, {1: BATCH}))
        listed = await list_journals(store)
        await store.put(key_of(JOURNAL, 1), stored(1, {1: BATCH}))
        later = bucket.objects[key_of(JOURNAL, 1)][1].modified_ms + 7_200_000
        assert await sweep(store, listed, (), lambda _: FENCED, later, 3_600_000, without_history) == 0
        found, _damages = await find_left_records(store)
        assert [left.end_offset for (left,) in found.values()] == [2]

    run_story(story)
