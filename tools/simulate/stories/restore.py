"""All disks are lost at once, in the middle of other faults, and the cluster is restored from its bucket."""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.base.contract.restore import RestoreReport
from sprawl.base.runtime.tasks import cancel_all
from sprawl.tiers.backup.backup import BadBackup
from sprawl.tiers.backup.backup_reading import read_backup
from sprawl.tiers.objects.opening import OpenStore
from sprawl.tiers.objects.store import ObjectStore
from tools.history.ledger import HistoryError
from tools.simulate.cluster import DIRECTORY
from tools.simulate.losses import promise_of_restore
from tools.simulate.objects import InMemory
from tools.simulate.stories.faults import FaultsStory
from tools.simulate.workload import RECORDS, SETTLING, ClientStage, RunningWorkloads
from tools.simulate.world import WorldChoices

_LATE_REQUEST_SECONDS: Final = 70.0
"""Seconds within which all late requests of the lost nodes take effect in the store."""


class RestoreStory(FaultsStory):
    name = "restore"
    turns = 3

    async def play(self, workloads: RunningWorkloads) -> None:
        await self._disturb()
        if not await self._has_backup():
            self._nemesis.heal()
            async with asyncio.timeout(SETTLING):
                while not await self._has_backup():
                    await asyncio.sleep(0.25)
        await workloads.stop()
        await cancel_all(self._watching)
        await self._lose_all_disks()
        report = await restore_first_node(self.stage, self.choices, self._cluster.tier.open)
        self.done["restore"] += 1
        # Records that were deleted after the last backup look like lost ones, and other topics were deleted.
        if damages := [text for text in report.damages if text.startswith(("journal/", "topics/", f"{RECORDS}-"))]:
            raise HistoryError(f"the bucket lacks records: {damages}")
        workloads.losses.add(promise_of_restore(self.simulation, report, self.stage.is_diskless, self.stage.wrong_ms))

    async def _has_backup(self) -> bool:
        """Returns True if the backup has the topics of all workloads. A new cluster writes it within seconds."""
        runtime = self.stage.runtime
        try:
            backup = await read_backup(ObjectStore(InMemory(self._cluster.tier.bucket, runtime), runtime))
        except BadBackup:
            return False
        return self.stage.topics.keys() <= {topic.name for topic in backup.cluster.topics}

    async def _lose_all_disks(self) -> None:
        for member in self._cluster.members.values():
            member.held = True
            member.crash()
            member.machine.disk.wipe()
        self._nemesis.heal_surroundings()
        await asyncio.sleep(_LATE_REQUEST_SECONDS * (1 + self.choices.rng("restore").random()))


async def restore_first_node(stage: ClientStage, choices: WorldChoices, open_store: OpenStore) -> RestoreReport:
    """Restores the cluster onto its first node, and starts that node with a correct clock and new settings."""
    first = stage.cluster.members[1]
    first.machine.jump_clock(-first.machine.clock.wall_error_ms)
    runtime = first.machine.boot()
    runtime.files.make_dirs(DIRECTORY)
    store = await open_store(first.config["sprawl.tier.url"], runtime)
    request = RestoreRequest(DIRECTORY, first.node_id, (), "", accept_loss=True, execute=True)
    report = await first.machine.run(restore(store, runtime, request))
    first.config |= choices.start_settings(first.node_id)
    first.start()
    stage.names[:] = [first.name]
    while not first.ready:
        assert first.up, f"the restored node does not start: {first.endings}"
        await asyncio.sleep(0.1)
    return report
