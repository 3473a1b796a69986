"""The backup has the brokers' defaults."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from sprawl.base.config.definitions import ConfigError
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.kept_settings import CONFIRM_COMMAND, UNCONFIRMED
from tests.tiers.backups import QUIET, lose_disk_and_restore
from tests.tiers.world import SECOND, run_tiered_cluster, write
from tools.simulate.clients import TOPIC


def test_restore_from_a_backup_without_defaults_deletes_nothing_until_they_are_confirmed():
    async def story(world):
        with mock.patch("sprawl.tiers.upload.backups.cluster_defaults", return_value=None):
            await world.start()
            await world.alter(TOPIC, {"retention.ms": None})
            await write(world, 0, 40)
            await asyncio.sleep(12)
            world.cluster.members[1].config["log.retention.ms"] = "1000"
            report = await lose_disk_and_restore(world)
        assert CONFIRM_COMMAND in report.setting_notes[0]
        await asyncio.sleep(15)
        assert world.leader.log.log_start_offset == 0
        await world.alter("", {UNCONFIRMED: None}, ConfigKind.BROKER)
        await world.until(lambda: world.leader.log.log_start_offset >= 40)

    run_tiered_cluster(1, story, settings=QUIET)


def test_node_joins_with_another_url_only_if_that_leads_to_the_bucket():
    async def story(world):
        await world.start()
        await write(world, 0, 40)
        await world.until(lambda: world.tiering(1).usable)
        member = world.cluster.join()
        member.config["sprawl.tier.url"] = SECOND
        member.start()
        with pytest.raises(ConfigError, match="not the bucket of this cluster"):
            await member.life
        assert not world.second_bucket.objects
        world.second_bucket = world.bucket
        member.restart()
        await world.until(lambda: member.ready)

    run_tiered_cluster(4, story, settings=QUIET)
