"""Streams long listings page by page, and large objects chunk by chunk, to copy, restore or verify them.

An object's chunks are in order and all from the same put, with at most one in memory. The checksum is verified at the
end, so discard the chunks if `Corrupt` is raised.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from crc32c import crc32c as checksum

from sprawl.tiers.objects.contract import Content, ListedObject, OldVersion
from sprawl.tiers.objects.errors import AccessDenied, Unsupported, wrong_checksum
from sprawl.tiers.objects.soft_delete import record_retention, require_expired
from sprawl.tiers.objects.store import ObjectStore

PIECE_BYTES: Final = 8 * 1024 * 1024


async def list_all(store: ObjectStore, prefix: str, after: str | None = None) -> AsyncIterator[ListedObject]:
    """Yields the objects below a prefix in the order of their keys, starting after the key `after`."""
    while True:
        page = await store.list(prefix, after=after)
        for each in page.objects:
            yield each
        if page.after is None:
            return
        after = page.after


async def list_old_versions(store: ObjectStore, prefix: str) -> AsyncIterator[OldVersion]:
    """Yields the noncurrent and soft-deleted versions below a prefix. Raises `StoreError` if they are unknown.

    Lists them even if versioning is off, because Google and Azure keep the versions from the time when it was on."""
    after = None
    recorded_ms = 0
    while True:
        try:
            page = await store.old_versions(prefix, after)
        except AccessDenied, Unsupported:
            if after is None and (await store.describe()).retains_deleted is False:
                return
            raise

        if page.soft_delete_ms > recorded_ms:
            await record_retention(store, page.soft_delete_ms)
            recorded_ms = page.soft_delete_ms
        for version in page.versions:
            yield version

        if page.omits_soft_deleted:
            await require_expired(store)
        if page.after is None:
            return
        after = page.after


async def stream_version(store: ObjectStore, version: OldVersion, piece_bytes: int) -> AsyncIterator[Content]:
    for start in range(0, version.size, piece_bytes):
        yield await store.get_version(version, start, piece_bytes)


async def stream(
    store: ObjectStore, key: str, *, crc32c: int | None = None, piece_bytes: int = PIECE_BYTES
) -> AsyncIterator[Content]:
    """Yields an object in chunks, and verifies its checksum at the end.

    `crc32c` covers the whole object, and defaults to the store's own checksum, if any. Raises `NotFound`, and
    `PreconditionFailed` if the object is replaced during the read.
    """
    info = await store.head(key)
    wanted = info.crc32c if crc32c is None else crc32c
    actual = 0
    for start in range(0, info.size, piece_bytes):
        piece = await store.get(key, start, piece_bytes, etag=info.etag)
        actual = checksum(piece, actual)
        yield piece
    if wanted is not None and actual != wanted:
        raise wrong_checksum(key, store.url, actual, wanted)
