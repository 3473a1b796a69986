"""The facts about a cluster that the doctor's checks read."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.brokers import FeatureLevel
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
)
from sprawl.base.contract.loads import ClusterBackup, LoadRow
from sprawl.base.contract.network import NetworkHealth
from sprawl.base.contract.secret_rotation import SecretRotation
from sprawl.base.contract.traffic_drops import TrafficDrop
from sprawl.base.contract.verdicts import Verdict
from sprawl.cluster.controller.unclean_choice import ReplicaSurvey
from sprawl.operations.access.acl_reasons import Settings
from sprawl.operations.cluster_queries import Vantage
from sprawl.operations.disks import Disk
from sprawl.operations.doctor.host_rules import BlindHostRules
from sprawl.operations.doctor.outages import needed_in_sync
from sprawl.operations.layout import Placed

NO_CONTROLLER: Final = -1
_CURRENT_MS: Final = 10_000
"""A voter that caught up longer ago than this is of no help if another one fails."""


@dataclass(frozen=True, slots=True)
class VoterLag:
    node: int
    behind_ms: int | None
    """Milliseconds since the node had all metadata, by the controller's clock; None if the controller does not say."""


@dataclass(frozen=True, slots=True)
class Facts:
    active: tuple[int, ...]
    fenced: tuple[int, ...]
    placed: tuple[Placed, ...]
    controller: int | None
    """-1 if there is no controller; None if unknown."""
    voters: tuple[VoterLag, ...]
    skew_ms: int | None
    """Milliseconds by which the controller's clock is ahead of this machine's."""
    disks: Mapping[int, tuple[Disk, ...]]
    lags: Mapping[str, int]
    settings: Mapping[str, Mapping[str, str]]
    """Settings of each topic that concern the safety of its records."""
    access: Settings = field(default_factory=Settings)
    blind_host_rules: BlindHostRules | None = None
    deserted: Collection[str] = ()
    """Groups without members."""
    omitted_groups: int = 0
    """Number of empty groups that are not in `lags`."""
    verdicts: Sequence[Verdict] = ()
    traffic_drops: Sequence[TrafficDrop] = ()
    features: Sequence[FeatureLevel] = ()
    """Features with their level, and the highest that all brokers support."""
    alerts: Sequence[Alert] = ()
    damaged: tuple[Placed, ...] = ()
    """Partitions whose leader has a damaged log."""
    replicas: ReplicaSurvey = field(default_factory=ReplicaSurvey)
    """What the brokers report about damaged replicas and offline partitions. It is empty without HTTP."""
    starts: Mapping[int, str] = field(default_factory=dict)
    """Commands that start the fenced brokers; empty for those that report none."""
    silent: tuple[int, ...] = ()
    """Active brokers that do not respond."""
    hung: tuple[int, ...] = ()
    """Fenced brokers whose port is not closed."""
    stopped: tuple[int, ...] = ()
    """Silent brokers whose port is closed. Without a controller, they are never fenced."""
    refused_certificates: Mapping[int, str] = field(default_factory=dict)
    """Reasons why this client rejects the brokers' certificates."""
    secret_files: Mapping[int, str] = field(default_factory=dict)
    """The secret file of each responding broker, or an empty string. Collected only if there is no controller."""
    secret_rotation: SecretRotation | None = None
    loads: Sequence[LoadRow] = ()
    """Load of each node, as `GET /v1/load` returns it."""
    backup: ClusterBackup | None = None
    """Age of the backup, as `GET /v1/backup` returns it. None without a cloud tier, and in a quick examination."""
    unknown: Mapping[DoctorCheck, str] = field(default_factory=dict)
    """Checks whose facts could not be collected, and why."""
    denied: Collection[DoctorCheck] = ()
    """Checks whose facts this user may not read."""
    skipped: tuple[DoctorCheck, ...] = ()
    """Checks that were not wanted. They have no findings."""
    machines: Mapping[int, str] = field(default_factory=dict)
    """The machine of each broker."""
    racks: Mapping[int, str] = field(default_factory=dict)
    """The rack of each broker that has one."""
    vantage: Vantage = field(default_factory=Vantage)
    network: NetworkHealth | None = None
    """The impaired links between brokers. None without HTTP, and for brokers before 0.10.0."""

    @property
    def impaired(self) -> set[int]:
        """Returns the running brokers that have an impaired network link."""
        if self.network is None:
            return set()
        down = set(self.fenced).difference(self.hung).intersection(self.network.unreported)
        ends = {broker for link in self.network.links for broker in (link.source, link.target)}
        return ends.difference(down, self.stopped)

    @property
    def cut_off(self) -> set[int]:
        """Returns the brokers that are away although they are known to run, so that a restart does not help."""
        return self.away & (self.impaired | self.vantage.serving_fenced)

    @property
    def away(self) -> set[int]:
        return {*self.fenced, *self.silent}

    @property
    def away_voters(self) -> list[int]:
        """Returns the voters that cannot vote. A fenced voter whose port is open may be starting, and votes then."""
        return [voter.node for voter in self.voters if voter.node in self.away and voter.node not in self.hung]

    @property
    def late_voters(self) -> list[int]:
        """Returns the voters that are lagging or offline. One that has just failed is not lagging yet."""
        away = self.away_voters
        return [voter.node for voter in self.voters if (voter.behind_ms or 0) > _CURRENT_MS or voter.node in away]

    @property
    def lacks_majority(self) -> bool:
        return 0 < len(self.voters) <= 2 * len(self.away_voters)

    @property
    def internal_topics(self) -> frozenset[str]:
        """Returns the topics in which the cluster keeps its own state. The cluster chooses their replicas."""
        return frozenset(place.topic for place in self.placed if place.internal)

    def min_in_sync(self, place: Placed) -> int:
        """Returns `min.insync.replicas`, capped at the partition's number of replicas."""
        return needed_in_sync(place, self.settings.get(place.topic, {}))
