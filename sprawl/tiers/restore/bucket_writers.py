"""Detects whether a cluster is still writing to its bucket, so that a restore or a recovery does not displace it.

Each broker rewrites its section of the backup within a period that the section states, even if it is idle. So a cluster
has stopped once all periods have passed without a write. A broker that shuts down cleanly states a period of zero.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Collection
from functools import partial
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl.tiers.backup.backup import BACKUP, NODE, BadBackup, NodeBody, Section
from sprawl.tiers.backup.backup_reading import body_of
from sprawl.tiers.objects.deletion import delete_objects, without_history
from sprawl.tiers.objects.errors import Corrupt, NotFound
from sprawl.tiers.objects.probe import TRIALS
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all

log = logging.getLogger(__name__)

_DEFAULT_RENEWAL_MS: Final = 120_000
"""The renewal period that is assumed for sections from versions up to 0.6.0, which state none."""
_MARGIN_MS: Final = 3_000
_MAX_CLOCK_SKEW_MS: Final = 15 * 60_000
"""S3 rejects the requests of hosts whose clocks differ more."""
_POLL_SECONDS: Final = 1.0


async def find_writer(
    store: ObjectStore, runtime: Runtime, cluster_id: str, ignored: Collection[int] = ()
) -> str | None:
    """Returns the ID of a broker that is still writing, or None. Raises `StoreError`.

    Right after a crash, this takes up to two minutes with the default settings."""
    prefix = f"{BACKUP}{cluster_id}/{NODE}"

    async def write_times() -> dict[str, int]:
        times = {listed.key: listed.modified_ms async for listed in list_all(store, prefix)}
        return {key: time_ms for key, time_ms in times.items() if broker_of(key) not in map(str, ignored)}

    def broker_of(key: str) -> str:
        return key.removeprefix(prefix).removesuffix(".json")

    before = await write_times()
    renewals = {key: await _renewal_ms(store, key, runtime.clock.wall_ms()) for key in before}
    deadlines = [before[key] + renewal_ms + _MARGIN_MS for key, renewal_ms in renewals.items() if renewal_ms]
    if not deadlines:
        return None

    longest_ms = max(renewals.values()) + _MARGIN_MS  # a wrong clock can put a modification time in the future
    seconds = min(max(deadlines) - await _store_time_ms(store, runtime), longest_ms) / 1000
    end = runtime.clock.monotonic() + seconds
    if seconds > 0:
        log.warning("%s was written recently; waiting %.0f s to check that its cluster has stopped", store.url, seconds)
    while True:
        is_last = runtime.clock.monotonic() >= end
        if written := [key for key, time_ms in (await write_times()).items() if time_ms != before.get(key)]:
            return broker_of(written[0])
        if is_last:
            return None
        await sleep(_POLL_SECONDS)


async def _renewal_ms(store: ObjectStore, key: str, now_ms: int) -> int:
    """Returns a section's renewal period, or 0 if its broker has stopped or has never run."""
    try:
        section = await store.in_thread(partial(Section.parse, await store.get(key), key))
        stated_ms = (await store.in_thread(partial(body_of, section, NodeBody.from_json))).renewal_ms
    except NotFound, Corrupt, BadBackup:
        return _DEFAULT_RENEWAL_MS
    renewal_ms = _DEFAULT_RENEWAL_MS if stated_ms is None else stated_ms
    is_old = now_ms - section.time_ms > renewal_ms + _MAX_CLOCK_SKEW_MS  # copying a bucket resets object times
    return 0 if is_old or section.is_from_restore else renewal_ms


async def _store_time_ms(store: ObjectStore, runtime: Runtime) -> int:
    key = TRIALS + runtime.token_bytes(8).hex()
    await store.put(key, b"time")
    time_ms = (await store.head(key)).modified_ms
    await delete_objects(store, [key], without_history)
    return time_ms
