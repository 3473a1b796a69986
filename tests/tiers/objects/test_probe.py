"""The probe reports stores that the tier cannot use."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

import pytest

from sprawl.base.runtime import Buffer, Runtime
from sprawl.features.tables.iceberg.table_store import open_table_store
from sprawl.tiers.objects.contract import Condition, ObjectInfo, Page
from sprawl.tiers.objects.directory import Directory
from sprawl.tiers.objects.errors import AccessDenied, Corrupt, NoSuchBucket, Unsupported
from sprawl.tiers.objects.marker import MARKER, read_marker
from sprawl.tiers.objects.opening import open_store_here
from sprawl.tiers.objects.probe import check_conditions, probe, reject_same_place
from sprawl.tiers.objects.store import ObjectStore, Policy
from sprawl.tiers.objects.urls import BadUrl, BucketAt, DirectoryAt, parse_url
from tests.base.runtime.conftest import Place, RealPlace
from tests.tiers.objects.conftest import aws_environment, new_bucket
from tests.tiers.objects.contract import keys
from tools.minio import make_bucket
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulated_runtime import Simulation


def directory(place: Place, runtime: Runtime, name: str = "bucket") -> ObjectStore:
    return ObjectStore(Directory(f"{place.directory}/{name}", runtime), runtime, Policy(deadline=5.0))


def test_probe_leaves_nothing_behind(place: Place) -> None:
    async def scenario(runtime: Runtime) -> None:
        store = directory(place, runtime)
        await probe(store, "one")
        assert await keys(store) == []

    place.run(scenario)


@pytest.mark.parametrize("content", [b"", b"{}", b"[1]", b"\xff", b'{"format": 1}'])
def test_a_marker_that_cannot_be_read_is_no_free_place(place: Place, content: bytes) -> None:
    async def scenario(runtime: Runtime) -> None:
        store = directory(place, runtime)
        await store.put(MARKER, content)
        with pytest.raises(Corrupt, match=MARKER):
            await read_marker(store)
        assert await store.get(MARKER) == content

    place.run(scenario)


class ComparesBeforeItWrites(InMemory):
    """A store whose conditions seem to hold as long as puts come one by one."""

    def __init__(self, runtime: Runtime, lets_pass: Callable[[Condition], bool]) -> None:
        super().__init__(Bucket(), runtime)
        self._lets_pass = lets_pass

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        there = self._bucket.objects.get(key)
        met = there is None if condition.if_absent else there is not None and there[1].etag == condition.if_match
        await asyncio.sleep(0.01)
        passed = met and self._lets_pass(condition)
        return await super().put(key, data, crc32c, Condition() if passed else condition, mark)


@pytest.mark.parametrize(
    ("header", "lets_pass"),
    [("If-None-Match", lambda condition: condition.if_absent), ("If-Match", lambda condition: not condition.if_absent)],
)
def test_a_store_that_lets_several_simultaneous_puts_win_is_refused(
    header: str, lets_pass: Callable[[Condition], bool]
) -> None:
    async def story(runtime: Runtime) -> None:
        store = ObjectStore(ComparesBeforeItWrites(runtime, lets_pass), runtime)
        reason = f"4 of 4 simultaneous puts with {header}.*Use a store with conditional writes"
        for check in (
            probe(store, "x"),
            open_table_store("s3://bucket/tables", runtime, lambda *_: given(store)),
        ):
            with pytest.raises(Unsupported, match=reason):
                await check
        assert await keys(store) == []

    async def given(store: ObjectStore) -> ObjectStore:
        return store

    with Simulation(1) as world:
        world.run(story(world.driver.runtime))


def test_a_store_that_lists_in_no_order_is_refused() -> None:
    class NoOrder(InMemory):
        async def list(self, prefix: str, after: str | None, limit: int) -> Page:
            found = await super().list(prefix, after, limit)
            return replace(found, objects=found.objects[::-1])

    async def story(runtime: Runtime) -> None:
        with pytest.raises(Unsupported, match="does not list its objects in order"):
            await probe(ObjectStore(NoOrder(Bucket(), runtime), runtime), "x")

    with Simulation(1) as world:
        world.run(story(world.driver.runtime))
    with pytest.raises(BadUrl, match="S3 Express One Zone"):
        parse_url("s3://fast--euw1-az1--x-s3/kafka")


def test_a_second_region_is_another_place_whatever_its_url() -> None:
    async def story() -> None:
        runtime = node.runtime
        first, same, other = (
            ObjectStore(InMemory(each, runtime), runtime) for each in (bucket, bucket, Bucket("other"))
        )
        await reject_same_place(first, other, "x")
        with pytest.raises(Unsupported, match="would protect nothing"):
            await reject_same_place(first, same, "x")
        assert not bucket.objects

    bucket = Bucket()
    with Simulation(1) as world:
        node = world.node("a")
        world.run(story(), on=node)


def test_a_marker_of_a_later_format_asks_for_an_update(place: Place) -> None:
    async def scenario(runtime: Runtime) -> None:
        store = directory(place, runtime)
        await store.put(MARKER, b'{"format": 2}')
        with pytest.raises(Unsupported, match="upgrade the broker"):
            await read_marker(store)

    place.run(scenario)


def test_a_directory_whose_parent_is_missing_is_not_made(place: Place) -> None:
    async def scenario(runtime: Runtime) -> None:
        with pytest.raises(NoSuchBucket, match=r"not-mounted.*Create or mount it"):
            await probe(directory(place, runtime, "not-mounted/bucket"), "two")
        assert not runtime.files.exists(f"{place.directory}/not-mounted")

    place.run(scenario)


def test_a_directory_that_vanishes_is_not_an_empty_one(place: Place) -> None:
    async def scenario(runtime: Runtime) -> None:
        store = directory(place, runtime)
        await store.put("here", b"x")
        runtime.files.remove_tree(f"{place.directory}/bucket")
        for ask in (store.get("here"), store.list(), store.put("more", b"x")):
            with pytest.raises(NoSuchBucket, match="bucket"):
                await ask

    place.run(scenario)


def test_a_file_where_the_directory_should_be(real: RealPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(runtime: Runtime) -> None:
        runtime.files.write_atomic(f"{real.directory}/bucket", b"a file")
        with pytest.raises(NoSuchBucket, match="is a file"):
            await probe(directory(real, runtime), "two")

    real.run(scenario)


def test_a_directory_without_rights(real: RealPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(runtime: Runtime) -> None:
        def reject(path: str) -> None:
            raise PermissionError(13, "Permission denied", path)

        monkeypatch.setattr(type(runtime.files), "make_dirs", lambda _, path: reject(path))
        with pytest.raises(AccessDenied, match="chown"):
            await probe(directory(real, runtime), "two")

    real.run(scenario)


def test_a_bucket_that_is_not_there(real: RealPlace, moto_endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    aws_environment(monkeypatch, moto_endpoint)

    async def scenario(runtime: Runtime) -> None:
        store = await open_store_here("s3://never-made/prefix", runtime, Policy(deadline=5.0))
        try:
            with pytest.raises(NoSuchBucket, match=r"no bucket never-made .*aws s3 mb s3://never-made"):
                await probe(store, "x")
        finally:
            await store.close()

    real.run(scenario)


@pytest.mark.long
def test_two_prefixes_of_a_bucket_are_two_places(
    real: RealPlace, moto_endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    aws_environment(monkeypatch, moto_endpoint)
    bucket = new_bucket()

    async def scenario(runtime: Runtime) -> None:
        await make_bucket(bucket)
        for name in ("a", "b"):
            store = await open_store_here(f"s3://{bucket}/{name}", runtime)
            try:
                await probe(store, "x")
                await store.put(name, b"x")
                assert await keys(store) == [name]
            finally:
                await store.close()

    real.run(scenario)


def test_valid_store_urls_are_parsed() -> None:
    assert parse_url("file:///var/lib/sprawl/tier/") == DirectoryAt("/var/lib/sprawl/tier")
    assert parse_url("file:///with%20blank") == DirectoryAt("/with blank")
    assert parse_url("s3://bucket") == BucketAt("bucket", "")
    assert parse_url(" s3://my.bucket-1/a/b/ ") == BucketAt("my.bucket-1", "a/b/")


@pytest.mark.parametrize(
    "url",
    ["", "bucket", "/tmp/x", "file://tmp/x", "file:///", "file:///a/../b", "s3://", "s3://B/x", "s3://bucket/../x",
     "s3://bucket/a//b", "s3://key:secret@bucket/x", "s3://bucket/x?endpoint=y", "http://bucket", "ftp://bucket",
     "gs://bucket?profile=a", "az://my_container", "az://container?account=Wrong", "s3://bucket?account=name"],
)  # fmt: skip
def test_invalid_store_urls_are_refused(url: str) -> None:
    with pytest.raises(BadUrl, match="s3://bucket/prefix") as caught:
        parse_url(url)
    assert "secret@" not in str(caught.value)


def test_a_prefix_that_cannot_be_is_refused_with_what_can() -> None:
    with pytest.raises(BadUrl, match="A-Z a-z 0-9"):
        parse_url("s3://orders/my tier")


def test_a_node_that_stops_during_the_trial_does_not_wait_for_the_store() -> None:
    async def story(runtime: Runtime) -> None:
        faults = StoreFaults()
        store = ObjectStore(Faulty(InMemory(Bucket(), runtime), faults, runtime), runtime)
        trial = asyncio.create_task(check_conditions(store, "x"))
        await asyncio.sleep(0.01)
        faults.down = True
        trial.cancel()
        async with asyncio.timeout(1):
            with pytest.raises(asyncio.CancelledError):
                await trial

    with Simulation(1) as world:
        world.run(story(world.driver.runtime))
