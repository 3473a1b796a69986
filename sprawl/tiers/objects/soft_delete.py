"""Tracks how long a bucket can retain soft-deleted objects that it no longer lists.

Google rejects the listing of soft-deleted objects once soft delete is off, but retains them until their period ends.
The observed period is stored in the bucket, so that it survives restarts, leader changes and restores. It counts from
the first rejected listing, because an object may have been deleted just before that.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Annotated, Final

import msgspec

from sprawl.base.contract.units import moment
from sprawl.tiers.objects.errors import Corrupt, NotFound, PreconditionFailed, StoreUnavailable, Unsupported
from sprawl.tiers.objects.store import ObjectStore

HISTORY_KEY: Final = "soft-delete.json"
_MAX_ATTEMPTS: Final = 5
_Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=10**14)]


@dataclass(frozen=True, slots=True)
class SoftDeleteHistory:
    """The content of `soft-delete.json`."""

    retention_ms: _Milliseconds
    """The longest retention period observed since soft delete was last turned on; 0 while it is off."""
    retained_until_ms: _Milliseconds
    """The time by which all objects from earlier periods of soft delete have expired."""

    def enabled(self, retention_ms: int) -> SoftDeleteHistory:
        return replace(self, retention_ms=max(self.retention_ms, retention_ms))

    def disabled(self, now_ms: int) -> SoftDeleteHistory:
        if not self.retention_ms:
            return self
        return SoftDeleteHistory(0, max(self.retained_until_ms, now_ms + self.retention_ms))


async def record_retention(store: ObjectStore, retention_ms: int) -> None:
    """Records that a listing showed soft-deleted objects with this retention period. Raises `StoreError`."""
    await _update(store, lambda history: history.enabled(retention_ms))


async def require_expired(store: ObjectStore) -> None:
    """Records that soft delete is off, and raises `Unsupported` while objects can remain. Raises `StoreError`."""
    history = await _update(store, lambda history: history.disabled(store.clock.wall_ms()))
    if store.clock.wall_ms() < history.retained_until_ms:
        until = moment(history.retained_until_ms)
        raise Unsupported(
            f"soft delete is off in {store.url}, but objects that were soft-deleted earlier cannot be listed, and may "
            f"remain recoverable until {until:%Y-%m-%d %H:%M:%S} UTC",
            "Check again after that time",
        )


async def _update(store: ObjectStore, change: Callable[[SoftDeleteHistory], SoftDeleteHistory]) -> SoftDeleteHistory:
    for _ in range(_MAX_ATTEMPTS):
        try:
            stored, etag = await _read(store)
            changed = change(stored)
            if changed != stored:
                await store.put(HISTORY_KEY, msgspec.json.encode(changed), if_absent=etag is None, if_match=etag)
        except PreconditionFailed:
            continue  # another broker has written it
        return changed
    raise StoreUnavailable(f"{HISTORY_KEY} in {store.url} changed during {_MAX_ATTEMPTS} updates", "Try again")


async def _read(store: ObjectStore) -> tuple[SoftDeleteHistory, str | None]:
    """Returns the stored history and its ETag, which is None if soft delete was never observed."""
    try:
        etag = (await store.head(HISTORY_KEY)).etag
    except NotFound:
        return SoftDeleteHistory(0, 0), None

    try:
        return msgspec.json.decode(await store.get(HISTORY_KEY, etag=etag), type=SoftDeleteHistory), etag
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Corrupt(
            f"{HISTORY_KEY} in {store.url} cannot be read ({error})",
            "Delete it once soft delete has been off for its whole retention period",
        ) from error
