"""All disks are lost at once, in the middle of other faults, and the cluster is restored from its bucket.

In: a cluster with a tier, and what its producers had acknowledged. Out: the offsets up to which each log must be whole.
This fault is the last one of its world, because committed offsets and open transactions may go back to the backup.
"""

from __future__ import annotations

import asyncio
import math
import random
from datetime import datetime
from typing import Any, Final

from msgspec import to_builtins

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.objects.store import ObjectStore
from sprawl.tiers.backup import BadBackup
from sprawl.tiers.backup_reading import read_backup
from tools.history.ledger import HistoryError
from tools.simulate.clients import TOPIC, Seen
from tools.simulate.cluster import DIRECTORY, SimulatedCluster
from tools.simulate.objects import InMemory
from tools.simulate.tier import SETTINGS

_LATE: Final = 70.0
"""Seconds in which the store carries out all requests of the lost nodes."""


async def has_backup(cluster: SimulatedCluster) -> bool:
    """Returns True if the bucket has a backup with `TOPIC`, which a new cluster writes within seconds."""
    tier, runtime = cluster.tier, cluster.world.driver.runtime
    assert tier is not None, "a world without a bucket"
    try:
        backup = await read_backup(ObjectStore(InMemory(tier.bucket, runtime), runtime))
    except BadBackup:
        return False
    return any(each.name == TOPIC for each in backup.cluster.topics)


async def lose_all_disks_and_restore(cluster: SimulatedCluster, rng: random.Random) -> list[dict[str, Any]]:
    """Leaves the first node running. Returns what `cluster restore` reports about the partitions of `TOPIC`.

    Raises `HistoryError` if it reports a damage of that topic or of the bucket."""
    tier = cluster.tier
    assert tier is not None, "a world without a bucket"
    for member in cluster.members.values():
        member.held = True
        member.crash()
        member.machine.disk.wipe()
        member.machine.disk.heal()
    cluster.world.links.heal()
    tier.heal()
    await asyncio.sleep(_LATE * (1 + rng.random()))
    first = next(iter(cluster.members.values()))
    runtime = first.machine.boot()
    runtime.files.make_dirs(DIRECTORY)
    store = await tier.open(SETTINGS["sprawl.tier.url"], runtime)
    request = RestoreRequest(DIRECTORY, first.node_id, (), "", accept_loss=True, execute=True)
    found = to_builtins(await first.machine.run(restore(store, runtime, request)))
    # Records that were deleted after the last backup look like lost ones, and other topics were deleted.
    if damages := [each for each in found["damages"] if each.startswith(("journal/", "topics/", f"{TOPIC}-"))]:
        raise HistoryError(f"the bucket lacks records: {damages}")
    first.start()
    promise = {"complete_until": None if TOPIC in found["topics_without_backup"] else found["complete_until"]}
    return [each | promise for each in found["partitions"] if each["topic"] == TOPIC]


def check_restored(partition: dict[str, Any], seen: Seen, found: list[tuple[int, int]], ahead: float) -> None:
    """`partition`: as `cluster restore` reports it. `found`: (offset, value) of the records that were read afterwards.
    `ahead`: seconds by which a node's wall clock is ahead of the producer's monotonic clock, at most.

    Raises `HistoryError`."""
    start, end, there = partition["start"], partition["next_offset"], dict(found)
    named = [each for each in partition["missing"] if "transaction" not in each]  # aborted records are still there
    until = partition["known_until"]
    known = math.inf if until is None else datetime.fromisoformat(until).timestamp() - ahead
    later = {each[3] for each in seen.journal if each[0] == "ack" and each[1] > known}
    if (complete := partition.get("complete_until")) is not None:
        promised = datetime.fromisoformat(complete).timestamp() - ahead
        for value in (each[3] for each in seen.journal if each[0] == "ack" and each[1] < promised):
            if seen.acknowledged[value] >= end:
                raise HistoryError(f"{partition['id']}: record {value} is older than the backup's age, but missing")
    for value, offset in seen.acknowledged.items():
        if start <= offset < end and there.get(offset) != value:
            raise HistoryError(f"{partition['id']}: restored up to {end}, but record {value} is not at offset {offset}")
        if not start <= offset < end and not named and value not in later:
            raise HistoryError(f"{partition['id']}: record {value} at offset {offset} is missing without a word")
