"""Tests an object store before a broker uses it, so that a wrong setting or an unsuitable store is reported early.

Failures are errors of `errors.py` with a next step: wrong credentials, no such bucket, a missing permission, a wrong
clock, or a store without conditional writes or multipart uploads. The probe writes only after it has checked that it
may delete, and removes its test data. Every other user of conditional writes calls `check_conditions`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final

from sprawl.tiers.objects.contract import ObjectInfo
from sprawl.tiers.objects.errors import (
    OTHER_STORE,
    UNRELIABLE_LISTINGS,
    Corrupt,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
)
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_old_versions

log = logging.getLogger(__name__)

TRIALS: Final = "probe/"
_RACED_NAMES: Final = ("a-b", "a/b", "b")
"""A store that lists directory by directory returns the first two in the opposite order."""
_WRITERS: Final = 4
"""Simultaneous puts of one key. SeaweedFS 4.09 lets several of them win in 98 of 100 trials."""


async def probe(store: ObjectStore, trial: str) -> None:
    """Checks that the store supports the required operations. `trial` must be a new random token for each call."""
    key = f"{TRIALS}{trial}"
    await store.list(limit=1)  # this request's errors identify the cause: credentials, bucket or clock
    await store.delete(key)  # no such object exists, but the store checks the permission to delete
    await _try_out(store, key)
    await check_conditions(store, trial)


async def check_conditions(store: ObjectStore, trial: str) -> None:
    """Tests conditional writes and the order of listings, and records the results in the store's description.

    The writes run concurrently, because some stores check the condition and write in two steps. On such a store, two
    brokers could own one journal number or one version of a table. `trial` is as for `probe`. Raises `Unsupported`,
    `StoreError`."""
    prefix = f"{TRIALS}{trial}/"
    keys = [prefix + name for name in _RACED_NAMES]
    problem: StoreError | None = None
    conditional_writes: bool | None = None
    order: str | None = None
    try:
        await _all(_race(store, key) for key in reversed(keys))
        conditional_writes = True
        order = await _listing_order(store, prefix, keys)
        await store.describe()
    except StoreError as error:
        problem = error
        if isinstance(error, Unsupported) and conditional_writes is None:
            conditional_writes = False
    store.record_probe(conditional_writes=conditional_writes, listing_order=order)
    if order == "none":
        problem = Unsupported(f"{store.url} does not list its objects in order", UNRELIABLE_LISTINGS)
    with contextlib.suppress(StoreError):  # the tier removes leftover probe objects
        await store.delete_many(keys)
    if problem is not None:
        raise problem
    if store.description.versions_outlast_settings:
        await _observe_soft_delete(store, prefix)


async def _observe_soft_delete(store: ObjectStore, prefix: str) -> None:
    """Lists the probe's deleted objects, which records their retention period before anyone turns soft delete off."""
    try:
        async for _ in list_old_versions(store, prefix):
            pass
    except StoreError as error:  # the permission to list versions is optional
        log.info("the old versions in %s are unknown: %s", store.url, error)


async def _race(store: ObjectStore, key: str) -> None:
    first = await _only_winner(store, "If-None-Match", lambda n: store.put(key, b"first %d" % n, if_absent=True))
    await _only_winner(store, "If-Match", lambda n: store.put(key, b"second %d" % n, if_match=first.etag))


async def _only_winner(store: ObjectStore, header: str, put: Callable[[int], Awaitable[ObjectInfo]]) -> ObjectInfo:
    results = await _all(_unless_refused(partial(put, number)) for number in range(_WRITERS))
    winners = [info for info in results if info is not None]
    if not winners:
        raise StoreUnavailable(f"{store.url} rejected all of {_WRITERS} simultaneous puts with {header}")
    if len(winners) > 1:
        raise Unsupported(
            f"{store.url} accepted {len(winners)} of {_WRITERS} simultaneous puts with {header}, but should accept "
            "only one. Brokers could overwrite each other's records",
            OTHER_STORE,
        )
    return winners[0]


async def _unless_refused(put: Callable[[], Awaitable[ObjectInfo]]) -> ObjectInfo | None:
    try:
        return await put()
    except PreconditionFailed:
        return None


async def _all[R](work: Iterable[Awaitable[R]]) -> list[R]:
    """Waits until all operations have finished, and then raises the first error."""
    results = await asyncio.gather(*work, return_exceptions=True)
    found = list[R]()
    for result in results:
        if isinstance(result, BaseException):
            raise result
        found.append(result)
    return found


async def _listing_order(store: ObjectStore, prefix: str, keys: Sequence[str]) -> str | None:
    """Returns the value for `StoreDescription.listing_order`, or None if an outdated listing lacks some keys."""
    listed = [entry.key for entry in (await store.list(prefix)).objects]
    after_last = (await store.list(prefix, after=max(keys))).objects
    orders = {"bytes": sorted(listed), "directories": sorted(listed, key=lambda key: key.split("/"))}
    order = next((name for name, expected in orders.items() if listed == expected), "none")
    if after_last or order == "none":
        return "none"
    return order if len(listed) == len(keys) else None


async def reject_same_place(first: ObjectStore, second: ObjectStore, trial: str) -> None:
    """Checks that two stores are different locations, and raises `Unsupported` otherwise.

    Two URLs can point to one location, for example through two profiles with the same endpoint. `trial` is as for
    `probe`.
    """
    key = f"{TRIALS}{trial}"
    await second.put(key, b"second")
    try:
        await first.head(key)
    except NotFound:
        return
    finally:
        await second.delete(key)
    raise Unsupported(
        f"{second.url} is the same location as the primary tier, so a copy there would protect nothing",
        "Set sprawl.tier.replica.url to a different location",
    )


async def _try_out(store: ObjectStore, key: str) -> None:
    """Puts, reads and deletes as the tier does, with as few bytes as possible."""
    large = f"{key}.parts"
    try:
        first = await store.put(key, b"first", if_absent=True)
        await _refused(store.put(key, b"other", if_absent=True), store, "If-None-Match")
        await store.put(key, b"second", if_match=first.etag)
        await _refused(store.put(key, b"other", if_match=first.etag), store, "If-Match")
        await store.put_stream(large, _once(b"parts"), if_absent=True, always_in_parts=True)
        content = [await store.get(each) for each in (key, large)]
        await store.delete_many([key, large])
    except StoreError:
        with contextlib.suppress(StoreError):  # the tier removes leftover probe objects
            await store.delete_many([key, large])
        raise
    if content != [b"second", b"parts"]:
        raise Corrupt(f"{store.url} returned different data than was stored", "Do not use this store")
    for each in (key, large):
        with contextlib.suppress(NotFound):
            await store.head(each)
            raise Unsupported(f"{store.url} still has a deleted object", "Turn off object lock on this bucket")


async def _refused(put: Awaitable[ObjectInfo], store: ObjectStore, header: str) -> None:
    with contextlib.suppress(PreconditionFailed):
        await put
        raise Unsupported(f"{store.url} ignores the conditions of a put ({header} has no effect)", OTHER_STORE)


async def _once(data: bytes) -> AsyncIterator[bytes]:
    yield data
