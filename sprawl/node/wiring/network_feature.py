"""Keeps serving clients during network partitions between running brokers.

- A broker that has been without a lease for a long time stops trusting the leaderships whose followers are silent, and
  redirects clients (`broker/routing/isolation.py`).
- A broker probes each peer that has not responded to a request, with large packets in both directions, and reports
  unreachable peers to the controller.
- The controller moves leaderships away from one side of each partition (`cluster/controller/network_cuts.py`).

A healthy cluster sends no probes or reports.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Coroutine, Mapping
from typing import Any, Final

from sprawl.base.contract.nodes import HANDOVER, PROBE, UNREACHABLE_BROKERS, PaddedProbe, UnreachableBrokers
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Requester
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller import lifecycle
from sprawl.cluster.controller.brokers import MAX_CHANGES_PER_BATCH
from sprawl.cluster.controller.elections import leadership_rules
from sprawl.cluster.controller.leadership import all_partitions
from sprawl.cluster.controller.network_cuts import NetworkCutDetector, NetworkCuts, cut_off_changes
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.cluster.raft import following
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl_protocol.errors import ApiError

log = logging.getLogger("sprawl.node.network_feature")

DOUBT_SECONDS: Final = 5.0
"""Time without a lease after which a node is isolated. The election of a controller takes less."""
_STEP_SECONDS: Final = 0.5
_PADDING: Final = "." * 10_000
"""Fills more than one packet, also with jumbo frames."""
_CONTROL_CHANNELS: Final = (following.CHANNEL, lifecycle.CHANNEL, HANDOVER.channel, UNREACHABLE_BROKERS.channel)


class NetworkFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._node = node
        self._metadata = metadata
        self._records = records
        self._isolation = metadata.endpoints.isolation
        self._suspects: asyncio.Queue[int] = asyncio.Queue()
        """Has each broker at most once."""
        self._probed: set[int] = set()
        self._detector = NetworkCutDetector(2 * metadata.controller.brokers.heartbeats.times.failover_delay)
        self._reported = asyncio.Event()
        self.cuts = NetworkCuts()
        """Empty on all nodes but the controller."""
        node.peers.on_failure = self._suspect
        metadata.calls.serve(PROBE, _echo)
        metadata.calls.serve(UNREACHABLE_BROKERS, self._take_report)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"isolation": self._watch_isolation(), "probes": self._probe_suspects(), "cuts": self._judge_cuts()}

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
                "the broker cannot reach the controller or all in-sync replicas of %d partitions, so it redirects "
                "their clients to other brokers: start the brokers that are offline, or repair the network",
                len(doubted),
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

    # -- probes -----------------------------------------------------------------------------------------------------

    def _suspect(self, broker: int) -> None:
        if broker not in self._probed and self._is_active(broker):
            self._probed.add(broker)
            self._suspects.put_nowait(broker)

    def _is_active(self, broker_id: int) -> bool:
        broker = self._node.image().brokers.get(broker_id)
        return broker is not None and broker.active

    async def _probe_suspects(self) -> None:
        async with asyncio.TaskGroup() as group:
            while True:
                broker = await self._suspects.get()
                group.create_task(self._probe(broker), name=f"probe broker {broker}")

    async def _probe(self, broker: int) -> None:
        """Probes a broker until it answers, or is fenced."""
        clock, unreachable = self._node.runtime.clock, self._isolation.unreachable
        while self._is_active(broker) and not await self._answers(broker):
            if clock.monotonic() - unreachable.setdefault(broker, clock.monotonic()) >= DOUBT_SECONDS:
                self._give_up_requests(broker)
            await asyncio.gather(self._report(), sleep(_STEP_SECONDS))
        if unreachable.pop(broker, None) is not None:
            if not self._is_active(broker):
                self._give_up_requests(broker)
            await self._report()
        self._probed.discard(broker)

    def _give_up_requests(self, broker: int) -> None:
        """Abandons the requests to a broker, so that clients retry elsewhere before their timeouts.

        Connections that still carry small packets stay open.
        """
        self._node.peers.drop(broker, keep_channels=_CONTROL_CHANNELS)

    async def _answers(self, broker: int) -> bool:
        try:
            await self._metadata.calls.ask_node(broker, PROBE, PaddedProbe(_PADDING))
        except ApiError as refusal:
            log.debug("broker %d is reachable, but runs an older version or is still starting: %s", broker, refusal)
        except ClientError as problem:
            log.debug("broker %d does not respond to a probe: %s", broker, problem)
            return False
        return True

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
        cuts = self.cuts = self._detector.detect(heard, node.identity.node_id, node.runtime.clock.monotonic())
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


async def _echo(_: Requester, probe: PaddedProbe) -> PaddedProbe:
    return probe
