"""Keeps serving clients during network partitions between running brokers.

- A broker that has been without a lease for a long time stops trusting the leaderships whose followers are silent, and
  redirects clients (`broker/routing/isolation.py`).
- A broker reports the peers that fail its probes (`peer_probes.py`) directly to the controller. That is faster than
  gossip, and works without UDP.
- The controller moves leaderships away from one side of each partition (`cluster/controller/network_cuts.py`).

`link_health_feature.py` handles intermittent faults, and links to the controller.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Coroutine, Mapping
from typing import Any, Final

from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.nodes import UNREACHABLE_BROKERS, UnreachableBrokers
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Requester
from sprawl.base.wire.client import ClientError
from sprawl.broker.routing.peer_probes import PeerProbes
from sprawl.cluster.controller.brokers import MAX_CHANGES_PER_BATCH
from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.controller.elections import leadership_rules
from sprawl.cluster.controller.leadership import all_partitions
from sprawl.cluster.controller.network_cuts import CutEvidence, NetworkCutDetector, NetworkCuts, cut_off_changes
from sprawl.cluster.gossip.link_health import LinkTable
from sprawl.cluster.metadata.addresses import host_label
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

DOUBT_SECONDS: Final = 5.0
"""Time without a lease after which a node is isolated. The election of a controller takes less."""
_STEP_SECONDS: Final = 0.5


class NetworkFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._node = node
        self._metadata = metadata
        self._records = records
        self._isolation = metadata.endpoints.isolation
        self.probes = PeerProbes(
            node.identity.node_id,
            node.quorum,
            node.peers,
            metadata.calls,
            node.runtime.clock,
            metadata.endpoints.isolation,
            node.gossip.state_of,
            self._report,
        )
        self.links = LinkTable()
        self._detector = NetworkCutDetector(2 * metadata.controller.brokers.heartbeats.times.failover_delay)
        self._reported = asyncio.Event()
        self.cuts = NetworkCuts()
        """Empty on all nodes but the controller."""
        metadata.calls.serve(UNREACHABLE_BROKERS, self._take_report)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"isolation": self._watch_isolation(), "probes": self.probes.run(), "cuts": self._judge_cuts()}

    # -- isolation --------------------------------------------------------------------------------------------------

    async def _watch_isolation(self) -> None:
        """Detects isolation.

        It counts ticks instead of seconds, so that a local pause does not look like a network fault.
        """
        isolation = self._isolation
        await self._node.quorum.until(lambda image: len(image.brokers) > 1)
        steps_without_lease = 0
        while True:
            await sleep(_STEP_SECONDS)
            steps_without_lease = 0 if self._records.lifecycle.has_session_lease else steps_without_lease + 1
            has_lost_lease = steps_without_lease * _STEP_SECONDS >= DOUBT_SECONDS
            if has_lost_lease or isolation.is_isolated:
                await self._doubt_leaderships(has_lost_lease=has_lost_lease)
            isolation.is_isolated = has_lost_lease or self._cannot_forward()

    async def _doubt_leaderships(self, *, has_lost_lease: bool) -> None:
        isolation, since = self._isolation, self._node.runtime.clock.monotonic() - DOUBT_SECONDS
        doubted: set[TopicIdPartition] = set()
        serves_some = not has_lost_lease
        async for partition in cooperatively(self._records.partitions):
            replica = partition.replica
            in_doubt = has_lost_lease and replica.has_silent_candidate(since)
            if in_doubt != replica.in_doubt:
                replica.set_doubt(in_doubt)
                if in_doubt:
                    isolation.doubt_began(partition.topic_id, partition.index)
            if in_doubt:
                doubted.add((partition.topic_id, partition.index))
            serves_some = serves_some or (partition.leading and not in_doubt)
        isolation.serves_nothing = not serves_some
        if doubted and not isolation.doubted:
            log.warning(
                "the broker cannot reach the controller or all in-sync replicas of %s, so it redirects "
                "their clients to other brokers: start the brokers that are offline, or repair the network",
                counted(len(doubted), "partition"),
            )
        elif isolation.doubted and not doubted:
            log.info("the broker has current leader information for all its partitions again")
        if doubted != isolation.doubted:
            isolation.doubted = frozenset(doubted)

    def _cannot_forward(self) -> bool:
        """Returns True if clients that use one address need a leader that this node has not reached for a session."""
        node = self._node
        since = node.runtime.clock.monotonic() - node.config.broker_session_timeout_ms / 1000
        lost = {broker for broker, failed_at in self._isolation.unreachable.items() if failed_at <= since}
        if not lost or not node.config.any_node_listeners:
            return False
        return any(partition.leader in lost for _, partition in all_partitions(node.image()))

    # -- reports ----------------------------------------------------------------------------------------------------

    async def _report(self) -> None:
        report = UnreachableBrokers(self._node.identity.node_id, sorted(self._isolation.unreachable))
        try:
            await self._metadata.calls.ask_node(self._node.quorum.leader_id, UNREACHABLE_BROKERS, report)
        except (ApiError, ClientError) as problem:
            log.debug("cannot report unreachable brokers to the controller: %s", problem)

    # -- on the controller ------------------------------------------------------------------------------------------

    async def _take_report(self, _: Requester, report: UnreachableBrokers) -> None:
        self._detector.report(report.broker, report.unreachable, self._node.runtime.clock.monotonic())
        self._reported.set()
        self._judge_now()

    def _judge_now(self) -> None:
        node, control, before = self._node, self._metadata.controller.brokers, self.cuts
        heard = control.heartbeats.last_heartbeat_times() if node.quorum.is_active_controller else {}
        hosts = {broker.id: host_label(broker) for broker in node.image().brokers.values()}
        evidence = CutEvidence(demoted_brokers(node.image()), self.links.stalled_seconds(), hosts)
        cuts = self.cuts = self._detector.detect(heard, node.identity.node_id, node.runtime.clock.monotonic(), evidence)
        control.cut_off = cuts.cut_off
        for broker in sorted(cuts.cut_off - before.cut_off):
            others = cuts.others(broker)
            reason = f"it cannot exchange data with brokers {others}, so other replicas lead its partitions"
            self._metadata.events.record("cut-off", f"node {broker}", reason, broker=broker, others=others)
        for broker in sorted(before.cut_off - cuts.cut_off):
            self._metadata.events.record("cut-over", f"node {broker}", "it may lead partitions again", broker=broker)

    async def _judge_cuts(self) -> None:
        settled: tuple[MetadataImage, NetworkCuts] | None = None
        """The image and the cuts for which nothing was left to change."""
        while True:
            await self._reported.wait()
            await sleep(_STEP_SECONDS)
            self._judge_now()
            image, cuts = self._node.quorum.proposed, self.cuts
            if not self._detector.has_reports:
                self._reported.clear()
            if not cuts.pairs or (settled is not None and settled[0] is image and settled[1] == cuts):
                continue
            try:
                while await self._metadata.controller.handovers.commit(self._changes):
                    self._judge_now()
                settled = image, cuts
            except ApiError as problem:
                log.warning(
                    "cannot move leaderships away from brokers that are cut off by a network partition, retrying: %s",
                    problem,
                )

    def _changes(self, image: MetadataImage) -> list[MetadataRecord]:
        return cut_off_changes(image, self.cuts, leadership_rules(self._node.settings, image), MAX_CHANGES_PER_BATCH)
