"""Settings of a simulated cluster with diskless topics, and its restore from the bucket."""

from __future__ import annotations

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.base.contract.restore import RestoredPartitionRow
from tests.tiers.world import TieredWorld
from tools.simulate.cluster import DIRECTORY

SETTINGS = {"diskless.storage.system.enable": "true"}
DISKLESS = {"diskless.enable": "true", "local.retention.bytes": "-2"}


async def restore_from_bucket(it: TieredWorld, *, accept_loss: bool = False) -> RestoredPartitionRow:
    """Restores the cluster on a new disk, and returns what the report says of its only partition."""
    member = it.cluster.members[1]
    member.crash()
    member.machine.disk.wipe()
    runtime = member.machine.boot()
    runtime.files.make_dirs(DIRECTORY)
    store = await it.open_store("s3://shared/prefix", runtime)
    request = RestoreRequest(DIRECTORY, 1, (), "", accept_loss=accept_loss, execute=True, force=True)
    found = await member.machine.run(restore(store, runtime, request))
    member.start()
    (partition,) = found.partitions
    return partition
