"""Partitions, their replicas, and moves between brokers."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from sprawl.base.contract.fields import INT16, OnlyPlan, Spec

PartitionHealth = Literal["ok", "under-replicated", "offline"]


class NamedPartition(Struct):
    id: str
    """Such as `orders-0`."""
    topic: str
    partition: int


class ListedPartition(NamedPartition):
    leader: int
    epoch: int
    replicas: list[int]
    in_sync: list[int]
    state: PartitionHealth


class StoredReplica(Struct):
    """Size, lag and directory are None if the broker does not report them."""

    broker: int
    leader: bool
    in_sync: bool
    bytes: int | None = None
    lag: int | None = None
    directory: str | None = None


class PartitionWithReplicas(NamedPartition):
    leader: int
    epoch: int
    state: PartitionHealth
    start: int | None
    end: int | None
    replicas: list[StoredReplica]


class ReplicaPlan(NamedPartition):
    replicas: list[int]
    target: list[int]
    adding: list[int]
    removing: list[int]


class RunningMove(Struct):
    topic: str
    partition: int
    replicas: list[int]
    adding: list[int]
    removing: list[int]


class ElectionOutcome(Struct):
    topic: str
    partition: int
    elected: bool


class ReplicaCount(Struct, omit_defaults=True):
    count: Annotated[int, "Replicas of each partition.", Spec(1, INT16)]
    plan: OnlyPlan = False
