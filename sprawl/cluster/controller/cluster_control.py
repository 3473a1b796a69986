"""The controller's half of KIP-631: registers brokers, and decides from their heartbeats which are alive.

A new broker is fenced until a heartbeat shows that it has caught up with the metadata. A broker that stays silent is
fenced again, and its partitions get new leaders. `Heartbeats` measures the sessions. `brokers.py` makes the records.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.cluster.controller import brokers, leadership
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.elections import leadership_rules
from sprawl.cluster.controller.leadership import RulesOf
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage
from sprawl.cluster.metadata.records import NO_CHANGE, NO_LEADER, PartitionChangeRecord
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl.cluster.raft.history import Step
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)
_RESPONSE_SLACK_SECONDS: Final = 0.5
"""Seconds that a heartbeat response may take before the lease runs out."""
_MAX_LEASE_TO_SESSION_RATIO: Final = 0.8
_FAILOVER_DELAY_TO_LEASE_RATIO: Final = 1.25


@dataclass(frozen=True, slots=True)
class Heartbeat:
    broker_id: int
    broker_epoch: int
    metadata_offset: int
    """Offset of the last metadata record that the broker has applied."""
    wants_fence: bool = False
    wants_shutdown: bool = False


@dataclass(frozen=True, slots=True)
class HeartbeatOutcome:
    caught_up: bool
    """True if the broker has applied all changes since it was last fenced, which it may not have detected."""
    fenced: bool
    may_leave: bool


class ClusterControl:
    def __init__(self, quorum: MetadataQuorum, settings: ClusterSettings, clock: Clock) -> None:
        self._quorum = quorum
        self._settings = settings
        self._clock = clock
        self.session: Final = settings.static.broker_session_timeout_ms / 1000
        interval = settings.static.broker_heartbeat_interval_ms / 1000
        self.check_interval = min(self.session / 20, interval / 4)
        """Seconds between calls of `mark_awake` and of `fence_stale`."""
        self.heartbeats = Heartbeats(HeartbeatTimes(interval, self.session), quorum.node_id, self.check_interval)
        self.wrong_clocks: frozenset[int] = frozenset()
        """Brokers whose clocks differ from the majority's. Others lead their partitions where they can."""
        self.cut_off: frozenset[int] = frozenset()
        """Brokers that others cannot reach (`network_cuts.py`). Other replicas lead their partitions where possible."""
        self.hand_over_vote: Callable[[int], Awaitable[None]] | None = None
        """Replaces a stopping broker as a voter."""
        self.on_hang_up: Callable[[], None] = lambda: None
        """Called each time a broker has closed the connection of its heartbeats."""
        quorum.on_leadership(self._leadership_changed)
        quorum.subscribe_to_batches(self._record_lost_leaderships)

    # -- requests -------------------------------------------------------------------------------------------------

    async def register(self, registration: BrokerRegistration) -> int:
        """Returns the broker's new epoch. It is fenced until a heartbeat shows that it has caught up.

        Raises `ApiError`.
        """
        self._quorum.check_active_controller()
        if self._settings.static.sprawl_diskless_node and registration.id != self._quorum.node_id:
            raise ApiError(
                ErrorCode.INVALID_REGISTRATION,
                f"Broker {registration.id} cannot join: broker {self._quorum.node_id} has sprawl.diskless.node=true, "
                "which requires a single-broker cluster.",
            )
        records = brokers.register(self._quorum.proposed, registration, self._rules())
        if len(records) > brokers.MAX_CHANGES_PER_BATCH:
            # A restarted broker may have lost records. It must not find itself a leader once it is registered.
            await self._quorum.propose(brokers.fence(self._quorum.proposed, registration.id, self._rules()))
            await self.apply_remaining_changes(registration.id)
            records = brokers.register(self._quorum.proposed, registration, self._rules())
        image = await self._quorum.propose(records)
        await self.apply_remaining_changes(registration.id)
        self.heartbeats.forget(registration.id)
        return image.brokers[registration.id].epoch

    async def unregister(self, broker_id: int) -> None:
        """Unregisters a broker. A broker that is still running registers again. Raises `ApiError`."""
        await self._quorum.propose(brokers.unregister(self._quorum.proposed, broker_id, self._rules()))
        self.heartbeats.forget(broker_id)

    async def heartbeat(self, request: Heartbeat) -> HeartbeatOutcome:
        """Records that a broker is alive. Unfences it, or lets it leave. Raises `ApiError`.

        A broker that may leave is fenced at once, so that clients are not sent to it while it stops.

        The broker relies on the response, so a controller that was paused must first detect that it may have a
        successor.
        """
        outcome = self.record_heartbeat(request)
        if outcome is not None:
            return outcome
        image = self._quorum.proposed
        broker = brokers.registered_broker(image, request.broker_id, request.broker_epoch)
        if request.wants_shutdown:
            await self._quorum.propose(brokers.begin_shutdown(image, broker.id, broker.epoch, self._rules()))
            await self.apply_remaining_changes(broker.id)
            if self.hand_over_vote is not None:
                await self.hand_over_vote(broker.id)
            if self._should_shut_down(request):
                await self._quorum.propose(brokers.fence(self._quorum.proposed, broker.id, self._rules()))
        else:
            await self._quorum.propose(brokers.unfence(image, broker.id, broker.epoch, self._rules()))
            after = await self.apply_remaining_changes(broker.id)
            self.heartbeats.require_offset(broker.id, after.offset)
        return self._outcome(request, broker)

    async def apply_remaining_changes(self, broker_id: int) -> MetadataImage:
        """Applies the remaining partition changes of a broker's last state change, and returns the resulting image.

        Raises `ApiError`.
        """
        while records := brokers.remaining_changes(self._quorum.proposed, broker_id, self._rules()):
            await self._quorum.propose(records)
        return await self._quorum.propose([])

    def record_heartbeat(self, request: Heartbeat) -> HeartbeatOutcome | None:
        """Records that a broker is alive.

        Returns None if the broker must be unfenced, or wants to leave: `heartbeat` does the rest. Raises `ApiError`.
        """
        self._quorum.check_controller_lease()
        broker = brokers.registered_broker(self._quorum.proposed, request.broker_id, request.broker_epoch)
        self.heartbeats.touch(broker.id, self._clock.monotonic())
        if request.wants_shutdown:
            return self._outcome(request, broker) if broker.fenced else None
        if broker.fenced and request.metadata_offset >= broker.epoch and not request.wants_fence:
            return None
        return self._outcome(request, broker)

    def _outcome(self, request: Heartbeat, broker: BrokerImage) -> HeartbeatOutcome:
        caught_up = request.metadata_offset >= broker.epoch and self.heartbeats.may_renew_lease(
            broker.id, request.metadata_offset
        )
        committed = self._quorum.image.brokers.get(broker.id, broker)
        return HeartbeatOutcome(caught_up=caught_up, fenced=committed.fenced, may_leave=self._should_shut_down(request))

    def _should_shut_down(self, request: Heartbeat) -> bool:
        return request.wants_shutdown and not leadership.has_transferable_leadership(
            self._quorum.image, request.broker_id
        )

    # -- other signs of life and death ------------------------------------------------------------------------------

    def record_hang_up(self, broker_id: int) -> None:
        """Records that a broker closed its heartbeat connection, so that the controller probes the broker."""
        self.heartbeats.hung_up.add(broker_id)
        self.on_hang_up()

    # -- sessions -----------------------------------------------------------------------------------------------------

    def mark_awake(self) -> None:
        """Records that the controller is running, so that its own pauses do not count toward session timeouts."""
        self.heartbeats.awake(self._clock.monotonic())

    async def fence_stale(self) -> None:
        """Fences the brokers whose sessions have expired."""
        for broker_id, reason in self.heartbeats.stale(self._clock.monotonic()):
            records = brokers.fence(self._quorum.proposed, broker_id, self._rules())
            self.heartbeats.forget(broker_id)
            if not records:
                continue
            log.warning("broker %d: %s, fenced; its partitions get new leaders", broker_id, reason)
            try:
                await self._quorum.propose(records)
                await self.apply_remaining_changes(broker_id)
            except ApiError as problem:
                log.warning("broker %d: fencing failed, retrying: %s", broker_id, problem)
                return

    def _leadership_changed(self, is_active_controller: bool) -> None:
        if is_active_controller:
            image = self._quorum.image
            alive = [broker.id for broker in image.brokers.values() if not broker.fenced]
            self.heartbeats.begin(alive, self._clock.monotonic(), image.offset)

    def _record_lost_leaderships(self, step: Step) -> None:
        """Records the brokers that must apply a lost leadership before heartbeats renew their lease again."""
        if not self._quorum.is_active_controller:
            return
        for record in step.batch.records:
            if isinstance(record, PartitionChangeRecord) and record.leader != NO_CHANGE:
                before = step.before.partition(record.topic_id, record.partition_id)
                if before is not None and before.leader not in (NO_LEADER, record.leader):
                    self.heartbeats.require_offset(before.leader, step.batch.last_offset)

    def _rules(self) -> RulesOf:
        return leadership_rules(self._settings, self._quorum.proposed)


@dataclass(frozen=True, slots=True)
class HeartbeatTimes:
    """Heartbeat timing in seconds. Brokers and controllers derive it from the same two settings."""

    interval: float
    session: float

    @property
    def lease(self) -> float:
        """How long a broker may rely on its leadership after it sent a heartbeat that was accepted."""
        slack = min(self.interval, _RESPONSE_SLACK_SECONDS)
        return min(self.interval + slack, _MAX_LEASE_TO_SESSION_RATIO * self.session)

    @property
    def failover_delay(self) -> float:
        """Minimum time after a heartbeat before the controller may move a broker's leadership."""
        return _FAILOVER_DELAY_TO_LEASE_RATIO * self.lease


@dataclass(frozen=True, slots=True)
class _Contact:
    at: float
    paused_seconds: float
    """Total time that the controller had been paused by then, in seconds."""


class Heartbeats:
    """Decides which brokers are alive, from their heartbeats to the active controller (KIP-631).

    A plain class: contacts and `now` in seconds go in, brokers to fence come out. A silent broker loses its partitions
    only after a whole session, because a paused process looks the same as a dead one. A broker whose process is proven
    dead is fenced after `HeartbeatTimes.failover_delay`.

    Two rules keep a controller from blaming brokers for its own pause. A new controller gives every broker a full
    session. A pause of the controller itself does not count toward any session timeout.

    `lifecycle.py` is the broker's half of the protocol. After a heartbeat, a broker acts as the only leader for
    `HeartbeatTimes.lease` seconds. This lease ends before any controller may have fenced the broker.
    """

    def __init__(self, times: HeartbeatTimes, me: int, poll_interval: float) -> None:
        """Starts with no broker sessions.

        `me` is the controller's own broker, which counts as alive. `poll_interval` is the time between calls of `awake`
        while the controller runs.
        """
        self.times: Final = times
        self._me = me
        self._max_poll_gap = 2 * poll_interval
        self._awake_at: float | None = None
        self._paused_seconds = 0.0
        self._contacts: dict[int, _Contact] = {}
        self._dead: set[int] = set()
        self.hung_up: set[int] = set()
        """Brokers that closed the connection of their last heartbeat."""
        self._required_offsets: dict[int, int] = {}
        """For each broker, the metadata offset at which it lost leaderships. The broker must reach this offset."""
        self._handovers_in_progress: Counter[int] = Counter()
        """Number of hand-overs that are in progress, by broker."""

    def begin(self, brokers: Iterable[int], now: float, offset: int) -> None:
        """Starts a controller term. `brokers` are the unfenced brokers as of this metadata offset."""
        self._awake_at = now
        self._contacts = {broker: _Contact(now, self._paused_seconds) for broker in brokers}
        self._required_offsets = dict.fromkeys(self._contacts, offset)
        self._dead.clear()
        self.hung_up.clear()

    def awake(self, now: float) -> None:
        """Records that the controller is running. After a pause, all sessions are extended by its duration."""
        if self._awake_at is not None and now - self._awake_at > self._max_poll_gap:
            self._paused_seconds += now - self._awake_at
        self._awake_at = now

    def touch(self, broker: int, now: float) -> None:
        self.awake(now)
        self._contacts[broker] = _Contact(now, self._paused_seconds)
        self.mark_alive(broker)

    def require_offset(self, broker: int, offset: int) -> None:
        """Withholds a broker's lease until it has applied the offset at which it lost leaderships or was unfenced."""
        self._required_offsets[broker] = max(offset, self._required_offsets.get(broker, -1))

    def withhold_lease(self, broker: int) -> None:
        """Stops renewing a broker's lease, because it is about to lose leaderships."""
        self._handovers_in_progress[broker] += 1

    def allow_lease(self, broker: int, offset: int) -> None:
        """Ends `withhold_lease`. The broker must first apply the metadata up to `offset`."""
        self._handovers_in_progress[broker] -= 1
        self.require_offset(broker, offset)

    def last_heartbeat_times(self) -> dict[int, float]:
        """Returns the time of each broker's last heartbeat."""
        return {broker: contact.at for broker, contact in self._contacts.items()}

    def may_renew_lease(self, broker: int, offset: int) -> bool:
        """Returns True if `offset` includes all of the broker's lost leaderships, and no handover is in progress."""
        return offset >= self._required_offsets.get(broker, -1) and not self._handovers_in_progress[broker]

    def mark_dead(self, broker: int) -> None:
        """Records that a broker's process is proven dead. The broker is then fenced before its session ends."""
        if broker in self._contacts:
            self._dead.add(broker)

    def mark_alive(self, broker: int) -> None:
        """Records a sign of life other than a heartbeat."""
        self._dead.discard(broker)
        self.hung_up.discard(broker)

    def forget(self, broker: int) -> None:
        self._contacts.pop(broker, None)
        self._required_offsets.pop(broker, None)
        self.mark_alive(broker)

    def stale(self, now: float) -> list[tuple[int, str]]:
        """Returns the brokers to fence in order of their IDs, each with the reason."""
        self.awake(now)
        expired = []
        for broker, contact in sorted(self._contacts.items()):
            if broker == self._me:
                continue
            if contact.at + self.times.session + self._paused_seconds - contact.paused_seconds <= now:
                expired.append((broker, f"session expired after {self.times.session:g} s"))
            elif broker in self._dead and contact.at + self.times.failover_delay <= now:
                expired.append((broker, "its process has exited"))
        return expired
