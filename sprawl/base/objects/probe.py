"""Checks an object store once at start, so that a wrong setting or an unfit store is reported then.

In: a store, the cluster's id. Out: nothing, or an error of `sprawl.base.objects.errors` with the next step: wrong
credentials, no such bucket, a missing right, a wrong clock, a store without conditional writes or multipart uploads, or
the bucket of another cluster. Leaves only the marker that names the cluster. Writes nothing before it knows that it may
delete, and nothing into another cluster's bucket. Every other user of conditional writes calls `check_conditions`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Self, TypeVar

from sprawl.base.objects.contract import Content, ObjectInfo
from sprawl.base.objects.errors import (
    MALFORMED_JSON,
    OTHER_STORE,
    UNRELIABLE_LISTINGS,
    Corrupt,
    ForeignBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
)
from sprawl.base.objects.store import ObjectStore

MARKER: Final = "cluster.json"
TRIALS: Final = "probe/"
_FORMAT: Final = 1
_REMEMBERED: Final = 32
_RACED_NAMES: Final = ("a-b", "a/b", "b")
"""A store that lists directory by directory returns the first two in the opposite order."""
_WRITERS: Final = 4
"""Simultaneous puts of one key. SeaweedFS 4.09 lets several of them win in 98 of 100 trials."""
R = TypeVar("R")


@dataclass(frozen=True, slots=True)
class Marker:
    """Names the cluster that uses a bucket and prefix."""

    cluster_id: str
    created_ms: int
    former: tuple[str, ...] = ()
    """Clusters that this one was restored from, the latest first; and earlier recoveries."""
    recovery: str = ""
    """Id of the cluster's last recovery or restore. Nodes that a recovery has given up have the same cluster id."""

    def follows(self, other: Marker) -> bool:
        if other.cluster_id != self.cluster_id:
            return other.cluster_id in self.former
        return other.recovery != self.recovery and other.recovery in ("", *self.former)

    def pack(self) -> bytes:
        fields = {
            "format": _FORMAT,
            "cluster_id": self.cluster_id,
            "created_ms": self.created_ms,
            "former": self.former[:_REMEMBERED],
            "recovery": self.recovery,
        }
        return json.dumps(fields, indent=1).encode() + b"\n"

    @classmethod
    def parse(cls, raw: Content, where: str) -> Self:
        try:
            fields = json.loads(raw)
            if fields["format"] != _FORMAT:
                raise Unsupported(
                    f"{MARKER} in {where} is of format {fields['format']}, this node knows {_FORMAT}",
                    "A newer Sprawl wrote it: update this node",
                )
            return cls(
                str(fields["cluster_id"]),
                int(fields["created_ms"]),
                tuple(map(str, fields.get("former", ()))),
                str(fields.get("recovery", "")),
            )
        except MALFORMED_JSON as error:
            raise Corrupt(
                f"{MARKER} in {where} cannot be read", "Choose another prefix, or repair the file by hand"
            ) from error


async def read_marker(store: ObjectStore) -> Marker | None:
    """Returns None if no cluster has used this bucket and prefix."""
    try:
        return Marker.parse(await store.get(MARKER), store.url)
    except NotFound:
        return None


async def probe(
    store: ObjectStore, cluster_id: str, *, now_ms: int, trial: str, former: tuple[str, ...] = (), recovery: str = ""
) -> None:
    """`trial`: a random word, a new one for each call. `former`, `recovery`: see `Marker`."""
    key = f"{TRIALS}{trial}"
    await store.list(limit=1)  # a request whose refusals name their cause: credentials, bucket, clock
    await store.delete(key)  # no such object exists, but the store checks the right to delete
    await _claim(store, Marker(cluster_id, now_ms, former, recovery))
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
        problem = Unsupported(f"{store.url} lists its objects in no order", UNRELIABLE_LISTINGS)
    with contextlib.suppress(StoreError):  # the tier removes old trials that stay
        await store.delete_many(keys)
    if problem is not None:
        raise problem


async def _race(store: ObjectStore, key: str) -> None:
    first = await _only_winner(
        store, "If-None-Match", [store.put(key, b"first %d" % n, if_absent=True) for n in range(_WRITERS)]
    )
    await _only_winner(
        store, "If-Match", [store.put(key, b"second %d" % n, if_match=first.etag) for n in range(_WRITERS)]
    )


async def _only_winner(store: ObjectStore, header: str, puts: Sequence[Awaitable[ObjectInfo]]) -> ObjectInfo:
    winners = [each for each in await _all(map(_unless_refused, puts)) if each is not None]
    if not winners:
        raise StoreUnavailable(f"{store.url} refused all of {len(puts)} simultaneous puts with {header}")
    if len(winners) > 1:
        raise Unsupported(
            f"{store.url} carried out {len(winners)} of {len(puts)} simultaneous puts with {header}, although only one "
            "can meet the condition: nodes could overwrite each other's records",
            OTHER_STORE,
        )
    return winners[0]


async def _unless_refused(put: Awaitable[ObjectInfo]) -> ObjectInfo | None:
    try:
        return await put
    except PreconditionFailed:
        return None


async def _all(work: Iterable[Awaitable[R]]) -> list[R]:
    """Ends when all have ended, and then raises the first error."""
    results = await asyncio.gather(*work, return_exceptions=True)
    found = list[R]()
    for each in results:
        if isinstance(each, BaseException):
            raise each
        found.append(each)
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


async def refuse_same_place(first: ObjectStore, second: ObjectStore, trial: str) -> None:
    """Raises `Unsupported` if two URLs lead to one place, for example by two profiles with the same endpoint.

    `trial` is as for `probe`."""
    key = f"{TRIALS}{trial}"
    await second.put(key, b"second")
    try:
        await first.head(key)
    except NotFound:
        return
    finally:
        await second.delete(key)
    raise Unsupported(
        f"{second.url} is the tier's own place, and a copy there would protect nothing",
        "Name another place: sprawl.tier.replica.url",
    )


async def _claim(store: ObjectStore, own: Marker) -> None:
    etag = await _marker_etag(store)
    found = await read_marker(store)
    if found is None or own.follows(found):
        if found is not None and found.cluster_id == own.cluster_id:
            own = replace(own, former=tuple(dict.fromkeys((*own.former, *found.former))))
        with contextlib.suppress(PreconditionFailed):  # another node was first; the marker names its cluster
            await store.put(MARKER, own.pack(), if_absent=etag is None, if_match=etag)
        found = await read_marker(store)
    if found is None or found.cluster_id != own.cluster_id:
        raise _foreign(store, "nobody" if found is None else found.cluster_id, own.cluster_id)
    _refuse_other_recovery(store, found, own.recovery)


def check_owner(store: ObjectStore, found: Marker, cluster_id: str, recovery: str) -> None:
    """Raises `ForeignBucket` if a restore or a recovery has taken the bucket from a running node."""
    if found.cluster_id != cluster_id:
        raise ForeignBucket(
            f"{store.url} belongs to the cluster {found.cluster_id} now, this node is of {cluster_id}",
            "A new cluster was restored from it: stop this one",
        )
    _refuse_other_recovery(store, found, recovery)


def _refuse_other_recovery(store: ObjectStore, found: Marker, recovery: str) -> None:
    if found.recovery != recovery:
        raise ForeignBucket(
            f"{store.url} belongs to the nodes of recovery {found.recovery or 'none'}, and this node is not among them",
            "`sprawl recover-quorum` has run elsewhere: stop this node, and let it join with an empty directory",
        )


async def refuse_other_cluster(store: ObjectStore, cluster_id: str) -> None:
    """Raises `ForeignBucket` if another cluster uses this bucket and prefix, `StoreError`."""
    found = await read_marker(store)
    if found is not None and found.cluster_id != cluster_id:
        raise _foreign(store, found.cluster_id, cluster_id)


def _foreign(store: ObjectStore, owner: str, cluster_id: str) -> ForeignBucket:
    return ForeignBucket(
        f"{store.url} belongs to the cluster {owner}, this node is of {cluster_id}",
        "Choose another bucket or prefix (sprawl.tier.url); to continue with that cluster's data, use "
        "`sprawl-admin cluster restore`",
    )


async def _marker_etag(store: ObjectStore) -> str | None:
    try:
        return (await store.head(MARKER)).etag
    except NotFound:
        return None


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
        with contextlib.suppress(StoreError):  # the tier removes old trials that stay
            await store.delete_many([key, large])
        raise
    if content != [b"second", b"parts"]:
        raise Corrupt(f"{store.url} returns other data than was stored", "Do not use this store")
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
