"""The only module that deletes a cluster's objects, which `make lint` enforces.

A broker decides from its local state, which may come from a stale disk or a replaced cluster. Each deletion therefore
first checks with the bucket that the broker's history is the current one (`tiers/bucket/fence.py`). Segments get
here only through the trash (`tiers/bucket/trash.py`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from sprawl.tiers.objects.contract import OldVersion
from sprawl.tiers.objects.store import DELETED_AT_ONCE, ObjectStore

ConfirmHistory = Callable[[], Awaitable[None]]
"""Returns if the bucket has just confirmed this node's history. Raises `ForeignBucket` if not, and `StoreError`."""


class DeletesObjects(Protocol):
    async def delete_many(self, keys: Sequence[str]) -> None: ...


async def delete_objects(store: DeletesObjects, keys: Sequence[str], confirm: ConfirmHistory) -> None:
    """Deletes objects in batches. Calls `confirm` before each batch, and propagates its errors."""
    for first in range(0, len(keys), DELETED_AT_ONCE):
        await confirm()
        await store.delete_many(keys[first : first + DELETED_AT_ONCE])


async def delete_old_version(store: ObjectStore, version: OldVersion, confirm: ConfirmHistory) -> None:
    """Deletes a noncurrent object version. Calls `confirm` first, and propagates its errors."""
    await confirm()
    await store.delete_version(version)


async def without_history() -> None:
    """Confirms deletions that follow from the store's own content, and not from a data directory."""
