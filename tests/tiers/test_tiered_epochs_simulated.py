"""A replica takes no wrong leader epochs from a catalog that is still loading, or that has a gap."""

import pytest

from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.read.reading import TieredRecords
from tests.tiers.catalog.segments import uploaded
from tests.tiers.gaps import make_gap
from tests.tiers.world import run_tiered_cluster


async def tier_three_epochs(world):
    """Returns the epochs, once the disk has only records of the last one."""
    await world.start(configs={"local.retention.bytes": "1", "internal.segment.bytes": "500"})
    world.produce()
    for count in (20, 40):
        await world.acknowledged(count)
        world.cluster.members[1].restart()
    await world.until(lambda: world.leader is not None and world.leader.log.local_start_offset > 70)
    await world.stop_producing()
    await world.settled()
    epochs = world.catalog().epochs()
    assert len(epochs) == 3
    return epochs


def lose_tiered_epochs(log):
    """Leaves what recovery finds after local retention has deleted the checkpoint's segment."""
    log.epochs.truncate_start(log.local_start_offset)


@pytest.mark.long
def test_lookup_while_the_catalog_loads_reports_no_divergence_then_or_later():
    async def story(world):
        _, (middle_epoch, _), (_, middle_end) = await tier_three_epochs(world)
        leader = world.leader
        loading = Catalog()
        key = (leader.topic_id, 0)
        leader.unified_log.remote_log = TieredRecords(key, {key: loading}, None, None, None, None, None)
        lose_tiered_epochs(leader.log)

        for entry in world.catalog().chain:
            assert uploaded(loading, entry.segment) is None
            epoch, end = leader.unified_log.epoch_end(middle_epoch)
            assert epoch == middle_epoch
            assert end >= middle_end
        assert end == middle_end

    run_tiered_cluster(1, story)


@pytest.mark.long
def test_epoch_before_a_gap_does_not_extend_across_it():
    async def story(world):
        _, (middle_epoch, middle_start), (last_epoch, middle_end) = await tier_three_epochs(world)
        gap = await make_gap(world, 1, world.catalog().length - 2)
        assert gap.start <= middle_start < middle_end <= gap.stop
        unified_log = world.leader.unified_log
        lose_tiered_epochs(world.leader.log)

        assert unified_log.epoch_end(middle_epoch)[0] == middle_epoch
        assert unified_log.epoch_of(middle_start) == -1

        async def resume_point():
            await world.until(unified_log.remote_log.resume_point_now)
            return unified_log.remote_log.resume_point_now()

        assert (await world.cluster.members[1].machine.run(resume_point())).epochs == ((last_epoch, gap.stop),)

    run_tiered_cluster(1, story)
