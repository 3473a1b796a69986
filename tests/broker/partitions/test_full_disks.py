"""How a full disk affects a replica's ISR membership and leadership."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from sprawl.broker.partitions.insync import DISK_FULL_EPOCH, InSync
from sprawl.broker.partitions.replica import ReplicaEvents
from sprawl_protocol.messages import FetchRequest
from sprawl_protocol.records import Record, build_batch, stamp
from tests.broker.partitions.building import image, partition, send
from tests.broker.partitions.following import Sender, following
from tests.storage.conftest import Faulty, disk_full

ROOM = 7
"""A broker epoch."""


@pytest.mark.parametrize(
    ("second", "third", "full", "min_isr", "wanted"),
    [
        ((ROOM, 9), (ROOM, 9), True, 2, (2, 3)),
        ((ROOM, 9), (ROOM, 8), True, 2, None),
        ((ROOM, 9), (DISK_FULL_EPOCH, 9), True, 1, (2,)),
        ((ROOM, 9), (DISK_FULL_EPOCH, 9), True, 2, None),
        ((DISK_FULL_EPOCH, 9), (DISK_FULL_EPOCH, 9), True, 1, None),
        ((ROOM, 8), (DISK_FULL_EPOCH, 8), False, 2, (1, 2)),
        ((ROOM, 8), (DISK_FULL_EPOCH, 9), False, 2, None),
        ((ROOM, 8), (DISK_FULL_EPOCH, 8), False, 3, None),
    ],
    ids=[
        "a full leader leaves",
        "it waits until the others have all its records",
        "another full member leaves with it",
        "it stays where too few would be left",
        "it stays where all are full",
        "a full follower that lacks records leaves",
        "a full follower that has everything stays",
        "a full follower stays where too few would be left",
    ],
)
def test_isr_keeps_followers_with_disk_space_while_leader_disk_is_full(
    second: tuple[int, int], third: tuple[int, int], full: bool, min_isr: int, wanted: tuple[int, ...] | None
) -> None:
    insync = InSync(1, (1, 2, 3), (1, 2, 3), 0, 0.0)
    for follower, (epoch, end) in ((2, second), (3, third)):
        insync.fetched(follower, epoch, end, 9, 0.0)
    assert insync.without_full_disks(leader_end=9, leader_is_full=full, min_isr=min_isr) == wanted


async def test_leader_leaving_the_isr_waits_for_followers_even_with_acks_1(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2, 3), (1, 2, 3)) as led:
        assert led.replica.insync is not None
        led.replica.insync.pending = (2, 3)
        commit = send(led, all_replicas=False)
        await led.replica.until_durable()
        assert not commit.settled
        led.replica.fetched_by(2, ROOM, 1)
        led.replica.fetched_by(3, ROOM, 1)
        await asyncio.wait_for(commit.wait(), 10)


async def test_leader_with_a_full_disk_proposes_an_isr_without_itself(tmp_path: Path) -> None:
    due: list[object] = []
    async with partition(tmp_path, (1, 2), (1, 2), events=ReplicaEvents(isr_due=due.append)) as led:
        led.replica.fetched_by(2, ROOM, 0)
        assert due == []
        Faulty(led.log).appending = disk_full
        send(led)
        led.log.write_pending()
        assert due == [led.replica]
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (2,)


class Listener(Sender):
    """Also notes the broker epoch of the fetch that follows."""

    async def request(self, node_id: int, request: FetchRequest, **more: Any) -> Any:
        self.epoch = request.replica_state.replica_epoch
        return await super().request(node_id, request, **more)


async def test_follower_reports_a_full_disk_in_its_fetch(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        found.log.full = True
        leader = Listener(b"")
        async with following(found, leader):
            await asyncio.wait_for(leader.asked, 30)
        assert leader.epoch == DISK_FULL_EPOCH


async def test_follower_with_a_full_disk_still_advances_its_log_start_offset(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        send(found)
        await found.replica.until_durable()
        found.follow(image(4, (1, 2), (1, 2), leader=2))
        found.log.full = True
        records = build_batch([Record(0, 1_000, None, b"x")])
        stamp(records, 0, 1, 4)
        async with following(found, sender := Sender(bytes(records), high_watermark=2, log_start_offset=1)):
            await asyncio.wait_for(sender.asked, 30)
        assert (found.log.log_start_offset, found.log.log_end_offset) == (1, 1)
