"""Probes the network links to other brokers, with large packets in both directions.

A broker keeps an idle connection to each peer, so that a probe does not depend on a new connection or on DNS. It probes
a peer once a minute, whenever a request to it fails, and continuously while the link has trouble.
"""

from __future__ import annotations

import asyncio
import logging
import math
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.contract.nodes import HANDOVER, PROBE, PROBE_SECONDS, UNREACHABLE_BROKERS, PaddedProbe
from sprawl.base.runtime import Clock
from sprawl.base.security.access import Requester
from sprawl.base.wire.client import ClientError, NotConnectedError
from sprawl.base.wire.peers import PeerConnections
from sprawl.broker.partitions import fetcher
from sprawl.broker.routing.isolation import Isolation
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.controller import lifecycle
from sprawl.cluster.gossip.link_stalls import LinkStalls, LoopPauses
from sprawl.cluster.gossip.members import State
from sprawl.cluster.raft import following
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

GIVE_UP_SECONDS: Final = 5.0
"""Time for which a peer must be unreachable before the requests to it are abandoned."""
_TICK_SECONDS: Final = 0.5
_FOLLOW_UP_INTERVAL_SECONDS: Final = 1.0
_IDLE_INTERVAL_SECONDS: Final = 60.0
_MAX_IDLE_CONNECTIONS: Final = 64
_MAX_IDLE_PROBES_PER_TICK: Final = 4
_STEADY_SECONDS: Final = 5.0
_MAX_STEADY_PAUSE_SECONDS: Final = 0.25
_PADDING: Final = "." * 10_000
"""Fills more than one packet, also with jumbo frames."""
_NEW_CONNECTION_CHANNEL: Final = "probe-connect"
_KEPT_CHANNELS: Final = (
    following.CHANNEL,
    lifecycle.CHANNEL,
    fetcher.CHANNEL,
    HANDOVER.channel,
    UNREACHABLE_BROKERS.channel,
    PROBE.channel,
)
"""Channels on which no client waits. They close on their own timeouts, and may still carry small packets."""


class PeerProbes:
    def __init__(
        self,
        node_id: int,
        quorum: MetadataQuorum,
        peers: PeerConnections,
        calls: NodeCalls,
        clock: Clock,
        isolation: Isolation,
        gossip_state: Callable[[int], State | None],
        report_unreachable: Callable[[], Awaitable[None]],
    ) -> None:
        """`report_unreachable` is called while an active broker is unreachable, and once afterwards."""
        self._node_id = node_id
        self._quorum = quorum
        self._peers = peers
        self._gossip_state = gossip_state
        self._calls = calls
        self._unreachable = isolation.unreachable
        self._report_unreachable = report_unreachable
        self._clock = clock
        self._pauses = LoopPauses()
        self._suspects: asyncio.Queue[int] = asyncio.Queue()
        """Has each broker at most once."""
        self._watched: set[int] = set()
        self._probed_at: dict[int, float] = {}
        self.stalls = LinkStalls()
        peers.on_failure = self.suspect
        calls.serve(PROBE, self._answer)

    @property
    def is_steady(self) -> bool:
        """True if this broker's event loop has run without a noticeable pause for several seconds."""
        return self._pauses.longest(_STEADY_SECONDS, self._clock.monotonic()) < _MAX_STEADY_PAUSE_SECONDS

    def suspect(self, broker: int) -> None:
        """Probes a broker at least once."""
        if broker not in self._watched and broker != self._node_id and self._may_be_running(broker):
            self._watched.add(broker)
            self._suspects.put_nowait(broker)

    async def run(self) -> None:
        await self._quorum.until(lambda image: len(image.brokers) > 1)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._tick(), name="idle probes")
            while True:
                broker = await self._suspects.get()
                group.create_task(self._watch(broker), name=f"probe broker {broker}")

    async def _tick(self) -> None:
        while True:
            now = self._clock.monotonic()
            self._pauses.expect_timer(now, _TICK_SECONDS)
            due = [broker for broker in self._idle_peers() if broker not in self._watched and self._is_due(broker, now)]
            for broker in due[:_MAX_IDLE_PROBES_PER_TICK]:
                self.suspect(broker)
            await sleep(_TICK_SECONDS)

    def _idle_peers(self) -> list[int]:
        """Returns the active peers. In a large cluster, it returns those whose IDs follow this broker's."""
        me = self._node_id
        peers = [broker.id for broker in self._quorum.image.brokers.values() if broker.active and broker.id != me]
        return sorted(peers, key=lambda broker: (broker < me, broker))[:_MAX_IDLE_CONNECTIONS]

    def _is_due(self, broker: int, now: float) -> bool:
        is_connected = self._peers.is_connected(broker, PROBE.channel)
        return not is_connected or now - self._probed_at.get(broker, -math.inf) >= _IDLE_INTERVAL_SECONDS

    async def _watch(self, broker: int) -> None:
        """Probes a broker until its link is healthy, or until the broker is offline."""
        while self._may_be_running(broker):
            if await self._probe(broker):
                await self._clear_unreachable(broker)
                if not self.stalls.needs_probes(broker, self._clock.monotonic()):
                    break
                await sleep(_FOLLOW_UP_INTERVAL_SECONDS)
            else:
                await asyncio.gather(self._mark_unreachable(broker), sleep(_TICK_SECONDS))
        else:
            self.stalls.peer_offline(broker)
            await self._clear_unreachable(broker)
        self._watched.discard(broker)

    async def _probe(self, broker: int) -> bool:
        """Probes a link, and records the outcome. Returns False if the link is down."""
        peers, started_at = self._peers, self._clock.monotonic()
        self._probed_at[broker] = started_at
        stalled_at = self.stalls.stalled_at(broker)
        window = started_at - (started_at if stalled_at is None else stalled_at) + 2 * PROBE_SECONDS
        was_connected = peers.is_connected(broker, PROBE.channel)
        received_before = peers.received_bytes(broker)

        try:
            # A probe measures the link, so its total duration is limited too.
            async with asyncio.timeout(PROBE_SECONDS):
                response = await self._calls.ask_node(broker, PROBE, PaddedProbe(_PADDING, window))
        except ApiError as rejection:
            log.debug("broker %d is reachable, but is still starting: %s", broker, rejection)
            response = PaddedProbe("")
        except (ClientError, TimeoutError) as problem:
            log.debug("broker %d does not respond to a probe: %s", broker, problem)
            has_no_connection = not was_connected and not peers.is_connected(broker, PROBE.channel)
            could_not_connect = has_no_connection and isinstance(problem, NotConnectedError | TimeoutError)
            if could_not_connect and stalled_at is None and peers.received_bytes(broker) > received_before:
                self.stalls.connection_failed(broker, started_at)
                return True
            self.stalls.probe_failed(broker, started_at)
            return False

        now = self._clock.monotonic()
        peer_pause = math.inf if response.longest_pause is None else response.longest_pause
        self.stalls.probe_answered(broker, started_at, now, max(peer_pause, self._pauses.longest(window, now)))
        await self._check_new_connections(broker)
        return True

    async def _check_new_connections(self, broker: int) -> None:
        """Repeats a failed connection attempt, because established connections do not reveal that fault."""
        peers, started_at = self._peers, self._clock.monotonic()
        if peers.has_failed_to_connect(broker):
            try:
                (await peers.client_of(broker, _NEW_CONNECTION_CHANNEL)).abort()
            except ClientError as problem:
                log.debug("broker %d responds on established connections only: %s", broker, problem)
                self.stalls.connection_failed(broker, started_at)
                return
        self.stalls.connection_opened(broker)

    async def _answer(self, _: Requester, probe: PaddedProbe) -> PaddedProbe:
        return PaddedProbe(probe.padding, longest_pause=self._pauses.longest(probe.seconds, self._clock.monotonic()))

    async def _mark_unreachable(self, broker: int) -> None:
        """Reports an active broker, and abandons the requests to it, so that clients retry before their timeouts."""
        if not self._is_active(broker):
            await self._clear_unreachable(broker)
            return
        now = self._clock.monotonic()
        if now - self._unreachable.setdefault(broker, now) >= GIVE_UP_SECONDS:
            self._peers.drop(broker, keep_channels=_KEPT_CHANNELS)
        await self._report_unreachable()

    async def _clear_unreachable(self, broker: int) -> None:
        """Stops reporting a broker that responds again, or that has been fenced."""
        if self._unreachable.pop(broker, None) is not None:
            if not self._is_active(broker):
                self._peers.drop(broker, keep_channels=_KEPT_CHANNELS)
            await self._report_unreachable()

    def _is_active(self, broker_id: int) -> bool:
        broker = self._quorum.image.brokers.get(broker_id)
        return broker is not None and broker.active

    def _may_be_running(self, broker: int) -> bool:
        """Returns True for an active broker, and for a fenced one that gossip still reaches."""
        if self._is_active(broker):
            return True
        return broker in self._quorum.image.brokers and self._gossip_state(broker) is State.ALIVE
