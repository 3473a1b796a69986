"""Reads the backups of a simulated cluster, and restores the cluster from them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.tiers.backup.backup_reading import Backup, read_backup
from sprawl.tiers.upload.backups import Backups
from tests.tiers.world import TieredWorld
from tools.simulate.cluster import DIRECTORY

QUIET = {
    "sprawl.tier.backup.age.ms": "8000",
    "broker.heartbeat.interval.ms": "2000",
    "remote.log.manager.task.interval.ms": "1000",
}
OFTEN = {"sprawl.tier.backup.interval.ms": "500"}
RARELY = {"sprawl.tier.backup.interval.ms": "600000"}


async def backup(world: TieredWorld) -> Backup:
    return await read_backup(await world.open_store("s3://shared/prefix", world.world.driver.runtime))


@contextmanager
def backup_stands_still() -> Iterator[None]:
    with mock.patch.object(Backups, "round", mock.AsyncMock()):
        yield


async def lose_disk_and_restore(world: TieredWorld):
    member = world.cluster.members[1]
    member.crash()
    member.machine.disk.wipe()
    runtime = member.machine.boot()
    runtime.files.make_dirs(DIRECTORY)
    store = await world.open_store("s3://shared/prefix", runtime)
    request = RestoreRequest(DIRECTORY, 1, (), "", accept_loss=False, execute=True, force=True)
    report = await member.machine.run(restore(store, runtime, request))
    member.start()
    return report
