"""Copies that would fill a disk are refused."""

from __future__ import annotations

from sprawl.broker.healing.disk_room import NodeDisk, ReplicaCopy, without_room

GB = 10**9
ORDERS = {("orders", each): 30 * GB for each in range(4)}


def test_a_copy_leaves_a_part_of_the_disk_free() -> None:
    disks = {
        1: NodeDisk(ORDERS, 0, 1000 * GB),
        2: NodeDisk({}, 79 * GB, 1000 * GB),
        3: NodeDisk({}, 81 * GB, 1000 * GB),
    }
    wanted = [ReplicaCopy("orders", 0, 2), ReplicaCopy("orders", 0, 3)]
    assert without_room(disks, [], wanted) == wanted[:1]


def test_copies_under_way_and_earlier_ones_need_room_too() -> None:
    begun = {("orders", 0): 20 * GB}
    disks = {1: NodeDisk(ORDERS, 0), 2: NodeDisk(begun, 45 * GB)}
    wanted = [ReplicaCopy("orders", each, 2) for each in (1, 2)]
    assert without_room(disks, [ReplicaCopy("orders", 0, 2)], wanted) == wanted[1:]


def test_a_node_that_does_not_tell_its_disk_has_room() -> None:
    assert without_room({1: NodeDisk(ORDERS, 0)}, [], [ReplicaCopy("orders", 0, 2)]) == []
