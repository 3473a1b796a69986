"""The contract of the object store on stores that differ from AWS, and what is said of those that cannot be used."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from sprawl.base.runtime import Runtime
from sprawl.tiers.backup.backup_pages import _confirm_archived
from sprawl.tiers.objects.contract import OldVersion, RequestCounts, Upload
from sprawl.tiers.objects.errors import (
    AccessDenied,
    Corrupt,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
)
from sprawl.tiers.objects.opening import open_store_here
from sprawl.tiers.objects.probe import probe
from sprawl.tiers.objects.s3 import S3
from sprawl.tiers.objects.store import ObjectStore, Policy
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.conftest import aws_environment
from tests.tiers.objects.contract import PART, judge, keys, pattern, pieces
from tests.tiers.objects.s3_stand_ins import (
    AWS,
    B2,
    CEPH_SQUID,
    GCS,
    MINIO_2024,
    R2,
    WITHOUT_MANY_DELETES,
    Dialect,
    StandIn,
    stand_in,
)
from tools.simulate.planting import Mutant, planted

POLICY = Policy(part_bytes=PART, deadline=10.0)
USABLE = [AWS, R2, MINIO_2024, CEPH_SQUID, WITHOUT_MANY_DELETES]


def named(dialect: Dialect) -> str:
    return dialect.name


@asynccontextmanager
async def opened(
    dialect: Dialect, runtime: Runtime, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[StandIn, ObjectStore]]:
    async with stand_in(dialect) as server:
        aws_environment(monkeypatch, server.endpoint)
        store = await open_store_here("s3://bucket/some/prefix", runtime, POLICY)
        try:
            yield server, store
        finally:
            await store.close()


@pytest.mark.long
@pytest.mark.parametrize("dialect", [R2, MINIO_2024], ids=named)
def test_the_contract_holds(real: RealPlace, monkeypatch: pytest.MonkeyPatch, dialect: Dialect) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(dialect, runtime, monkeypatch) as (_, store):
            await judge(store)

    real.run(run, seconds=60)


@pytest.mark.long
@pytest.mark.parametrize("dialect", USABLE, ids=named)
def test_a_store_that_passes_the_probe_takes_large_objects(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, dialect: Dialect
) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(dialect, runtime, monkeypatch) as (server, store):
            await probe(store, "x")
            assert await keys(store) == []
            assert server.uploads == {}
            assert {"CompleteMultipartUpload", "DeleteObjects"} <= set(server.asked)
            await store.put_stream("large", pieces(pattern(PART + 10)), if_absent=True)
            assert await store.get("large") == pattern(PART + 10)

    real.run(run)


@pytest.mark.parametrize("dialect", [B2, GCS], ids=named)
def test_a_store_without_conditional_puts_is_named_at_the_start(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, dialect: Dialect
) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(dialect, runtime, monkeypatch) as (server, store):
            with pytest.raises(Unsupported, match=r"Backblaze B2 and Google Cloud Storage"):
                await probe(store, "x")
            assert [key for key in server.objects if "probe/" in key] == []

    real.run(run)


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "error", "words"),
    [
        ("InternalError", None, ""),
        ("AccessDenied", AccessDenied, "Grant s3:PutObject"),
        ("PreconditionFailed", PreconditionFailed, "large"),
        ("InvalidPart", StoreUnavailable, "deleted before it was complete"),
        ("EntityTooSmall", Unsupported, "EntityTooSmall"),
    ],
)
def test_an_error_in_an_answer_that_began_with_200_is_judged_by_its_code(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, code: str, error: type[StoreError] | None, words: str
) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(AWS, runtime, monkeypatch) as (server, store):
            server.errors_in_200.append(code)
            putting = store.put_stream("large", pieces(b"parts"), always_in_parts=True)
            if error is None:
                await putting
                assert await store.get("large") == b"parts"
            else:
                with pytest.raises(error, match=words):
                    await putting
                assert server.uploads == {}
            assert server.asked.count("CompleteMultipartUpload") == (2 if error is None else 1)

    real.run(run)


def test_bytes_damaged_on_the_way_are_read_again(real: RealPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(AWS, runtime, monkeypatch) as (server, store):
            await store.put("small", b"content")
            server.damaged_reads = POLICY.damaged_tries - 1
            assert await store.get("small") == b"content"
            server.damaged_reads = POLICY.damaged_tries
            with pytest.raises(Corrupt, match="small .*tier verify"):
                await store.get("small")

    real.run(run)


def test_a_web_page_is_no_store(real: RealPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(AWS, runtime, monkeypatch) as (server, _):
            server.page = "<!doctype html><html><head><meta charset=utf-8><title>Console</title></head></html>"
            backend = S3("bucket", "", runtime)
            try:
                with pytest.raises(StoreUnavailable, match="returned an HTML page.*Check AWS_ENDPOINT_URL"):
                    await backend.list("", None, 1)
            finally:
                await backend.close()

    real.run(run)


def test_a_list_goes_on_after_pages_without_objects(real: RealPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(AWS, runtime, monkeypatch) as (server, store):
            for name in "abc":
                await store.put(name, b"")
            server.empty_pages = 2
            assert await keys(store, limit=2) == ["a", "b", "c"]

    real.run(run)


@pytest.mark.parametrize("dialect", [AWS, MINIO_2024], ids=named)
def test_unfinished_uploads_are_found(real: RealPlace, monkeypatch: pytest.MonkeyPatch, dialect: Dialect) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(dialect, runtime, monkeypatch) as (server, store):
            backend = S3("bucket", "", runtime)
            for key in ("some/prefix/topics/a.log", "some/prefix/topics/b.log", "some/prefix/else", "topics/a.log"):
                await backend.begin_upload(key, "mark")
            await backend.close()
            assert [each.key for each in await store.uploads("topics/")] == ["topics/a.log", "topics/b.log"]
            server.restarted = True
            assert [each.key for each in await store.uploads("topics/b.log")] == ["topics/b.log"]

    real.run(run)


@pytest.mark.parametrize("dialect", [AWS, CEPH_SQUID], ids=named)
def test_the_etag_form_is_detected_and_a_real_conflict_is_never_retried(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, dialect: Dialect
) -> None:
    async def run(runtime: Runtime) -> None:
        async with opened(dialect, runtime, monkeypatch) as (server, store):
            stale = await store.put("key", b"first")
            current = await store.put("key", b"second")
            with pytest.raises(PreconditionFailed):
                await store.put("key", b"lost update", if_match=stale.etag)
            assert server.asked.count("PutObject") == 3
            assert (await store.describe()).bare_etags is None
            await store.put("key", b"third", if_match=current.etag)
            assert await store.get("key") == b"third"
            assert (await store.describe()).bare_etags is dialect.bare_etags

    real.run(run)


def test_archive_tiers_of_intelligent_tiering_are_found_without_a_read(real, monkeypatch):
    async def archived(store):
        objects = await _confirm_archived(store, {listed.key: listed for listed in (await store.list()).objects})
        return [key for key, listed in objects.items() if listed.is_archived]

    async def run(runtime):
        async with opened(AWS, runtime, monkeypatch) as (server, store):
            for key, days, status in [("new", 1, ""), ("old", 90, ""), ("archived", 90, "ARCHIVE_ACCESS")]:
                await store.put(key, b"x")
                stored = server.objects[f"some/prefix/{key}"]
                stored.storage_class = "INTELLIGENT_TIERING"
                stored.archive_status = status
                stored.modified -= timedelta(days=days)

            server.asked.clear()
            monkeypatch.delattr(S3, "get")
            assert await archived(store) == ["archived"]
            assert len(server.asked) == 3, "one listing, and one lookup for each old object"
            with planted(
                Mutant("status-ignored", "sprawl.tiers.objects.s3:S3._info", '"ArchiveStatus" in answer', "False")
            ):
                assert await archived(store) == []

    real.run(run)


def test_deletions_and_aborted_uploads_are_free(real, monkeypatch):
    async def run(runtime):
        async with opened(AWS, runtime, monkeypatch) as (_, store):
            await store.put("a", b"x")
            await store.get("a")
            await store.delete("a")
            await store.delete_many(["a"])
            await store.delete_version(OldVersion("a", "1", 1))
            await store.abort_upload(Upload("a", "1"))
            assert store.requests == RequestCounts(writes=1, reads=1)

            with planted(Mutant("paid-abort", "sprawl.tiers.objects.store:ObjectStore.abort_upload", "FREE", "WRITE")):
                await store.abort_upload(Upload("a", "1"))
            assert store.requests.writes == 2

    real.run(run)
