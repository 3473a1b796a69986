"""A restore rewinds the copier and aborts its latest copies, so a backed-up delay topic must still have the records."""

import asyncio

import pytest

from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import services_of
from tools.simulate.paces import ClientPace
from tools.simulate.tier import TOPIC_SETTINGS, SimulatedTier
from tools.simulate.workload import ClientStage
from tools.simulate.workloads.delays import DELAY_TOPIC, SimulatedDelays

pytestmark = pytest.mark.long
BACKUP_AGE = 45


@pytest.mark.parametrize("is_tiered", [False, True])
def test_delivered_records_outlast_the_backups_age_if_the_topic_is_tiered(is_tiered):
    async def scenario(cluster):
        settings = TOPIC_SETTINGS if is_tiered else {}
        stage = ClientStage(cluster, ["n1"], ClientPace(0.5), settings_of=lambda _: settings, replicas=1, min_isr=1)
        load = SimulatedDelays(stage)
        await load.begin()
        writing = asyncio.create_task(load.run())
        await asyncio.sleep(5)
        writing.cancel()
        log = services_of(cluster.members[1]).records.partitions.find(DELAY_TOPIC, 0).log

        await asyncio.sleep(4 * BACKUP_AGE)
        assert log.log_end_offset > 0
        assert log.log_start_offset == (0 if is_tiered else log.log_end_offset)
        await asyncio.sleep(4 * BACKUP_AGE)
        assert log.log_start_offset == log.log_end_offset

    run_cluster(scenario, 1, {"sprawl.tier.backup.age.ms": str(BACKUP_AGE * 1000)}, tier=SimulatedTier())
