"""Brokers, the cluster as a whole, its metadata quorum and its features."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Literal

from msgspec import Struct, field

from sprawl.base.contract.fields import INT16, OnlyPlan, Spec


class BrokerStatus(StrEnum):
    ACTIVE = "active"
    SILENT = "silent"
    FENCED = "fenced"


class BrokerPlace(Struct):
    id: Annotated[int, "Node ID."]
    host: str
    port: int
    rack: str | None


class BrokerRow(BrokerPlace):
    state: Annotated[
        BrokerStatus,
        (
            "`fenced`: the broker has no session, and leads no partitions. `silent`: it does not respond, but is not "
            "fenced yet."
        ),
    ]
    controller: bool
    leaders: Annotated[int, "Number of partitions that the broker leads."]
    replicas: Annotated[int, "Number of partitions that the broker stores."]

    @property
    def is_active(self) -> bool:
        return self.state == BrokerStatus.ACTIVE


class ListedBroker(BrokerRow):
    """A row of `broker list`. None: unknown."""

    version: str | None = None
    drained: bool | None = None
    machine: str | None = None


class BrokerDetails(BrokerRow):
    machine: Annotated[str, "The broker's `sprawl.host`, or `RACK/HOST` if the same hostname occurs in several racks."]
    version: str | None
    http_url: Annotated[str | None, "Address of the broker's HTTP API and console. Null if it has none."] = None


class BrokerDirectory(Struct):
    path: str
    state: Literal["ok", "failed"]
    partitions: int
    bytes: int
    total: int
    usable: int


class BrokerDescription(BrokerRow):
    """Has settings and directories only while the broker is active."""

    machine: str | None
    settings: dict[str, str | None] = field(default_factory=dict)
    directories: list[BrokerDirectory] = field(default_factory=list)


class UnregisterOptions(Struct, omit_defaults=True):
    plan: OnlyPlan = False


class NodeDescription(Struct):
    id: Annotated[int, "Node ID."]
    cluster: Annotated[str, "Cluster id."]
    version: Annotated[str, "Version of Sprawl."]
    python: str
    system: Annotated[str, "Name, release and architecture of the operating system."]


class ActiveBroker(BrokerPlace):
    controller: bool


class ClusterDescription(Struct):
    cluster_id: str
    controller: int
    brokers: list[ActiveBroker]


class ClusterOverview(Struct):
    id: Annotated[str, "Cluster id."]
    controller: Annotated[int, "Node ID of the active controller; -1: there is none."]
    brokers: Annotated[int, "Number of registered brokers."]
    topics: int
    partitions: int
    internal_topics: Annotated[int, "Number of internal topics, which `topics` includes."]
    internal_partitions: Annotated[int, "Partitions of the internal topics."]
    leaderless_partitions: Annotated[int, "Partitions without a leader, internal ones included."]
    under_replicated_partitions: Annotated[int, "Partitions with replicas out of sync, internal ones included."]


class QuorumMember(Struct):
    node: int
    directory: str
    role: Literal["leader", "voter", "observer"]
    end: int
    lag: int | None
    address: str | None


class QuorumOverview(Struct):
    leader: int
    epoch: int
    committed: int
    replicas: list[QuorumMember]


class FeatureLevel(Struct):
    name: str
    level: int
    lowest: int
    highest: int


class LevelChange(Struct):
    name: str
    level: Annotated[int, "Present level."]
    target: int


class WantedLevels(Struct, omit_defaults=True):
    levels: Annotated[
        dict[str, Annotated[int, Spec(0, INT16)]],
        "New feature levels by name. By default, each feature is raised to its highest level.",
    ] = field(default_factory=dict)
    plan: OnlyPlan = False
