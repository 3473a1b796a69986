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

log = logging.getLogger("sprawl.quorum.cluster_control")
_SLACK: Final = 0.5
"""Seconds that a heartbeat response may take before the lease runs out."""
_LEASE_OF_SESSION: Final = 0.8
_DEATH_OF_LEASE: Final = 1.25


@dataclass(frozen=True, slots=True)
class Heartbeat:
    broker_id: int
    broker_epoch: int
    metadata_offset: int
    """Offset of the last metadata record that the broker has applied."""
    wants_to_be_fenced: bool = False
    wants_to_leave: bool = False


@dataclass(frozen=True, slots=True)
class HeartbeatOutcome:
    caught_up: bool
    """True if the broker knows all changes since it was last fenced, which may have happened without its notice."""
    fenced: bool
    may_leave: bool


class ClusterControl:
    def __init__(self, quorum: MetadataQuorum, settings: ClusterSettings, clock: Clock) -> None:
        self._quorum = quorum
        self._settings = settings
        self._clock = clock
        self.session: Final = settings.static.broker_session_timeout_ms / 1000
        beat = settings.static.broker_heartbeat_interval_ms / 1000
        self.check_interval = min(self.session / 20, beat / 4)
        """Seconds between calls of `mark_awake` and of `fence_stale`."""
        self.heartbeats = Heartbeats(HeartbeatTimes(beat, self.session), quorum.node_id, self.check_interval)
        self.wrong_clocks: frozenset[int] = frozenset()
        """Brokers whose clocks differ from the majority's. Others lead their partitions where they can."""
        self.cut_off: frozenset[int] = frozenset()
        """Brokers that others cannot reach (`network_cuts.py`). The same holds for them."""
        self.hand_over_vote: Callable[[int], Awaitable[None]] | None = None
        """Lets another node vote in place of one that stops."""
        self.on_hang_up: Callable[[], None] = lambda: None
        """Called each time a broker has closed the connection of its heartbeats."""
        quorum.on_leadership(self._leadership_changed)
        quorum.subscribe_to_batches(self._mark_deposed)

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
        if len(records) > brokers.PARTITIONS_AT_ONCE:
            # A restarted broker may have lost records. It must not find itself a leader once it is registered.
            await self._quorum.propose(brokers.fence(self._quorum.proposed, registration.id, self._rules()))
            await self.change_rest(registration.id)
            records = brokers.register(self._quorum.proposed, registration, self._rules())
        image = await self._quorum.propose(records)
        await self.change_rest(registration.id)
        self.heartbeats.forget(registration.id)
        return image.brokers[registration.id].epoch

    async def unregister(self, broker_id: int) -> None:
        """Removes a broker for good. A broker that still runs registers again. Raises `ApiError`."""
        await self._quorum.propose(brokers.unregister(self._quorum.proposed, broker_id, self._rules()))
        self.heartbeats.forget(broker_id)

    async def heartbeat(self, beat: Heartbeat) -> HeartbeatOutcome:
        """Records that a broker is alive. Unfences it, or lets it leave. Raises `ApiError`.

        A broker that may leave is fenced at once, so that clients are not sent to it while it stops.

        The broker relies on the response, so a controller that was paused must first detect that it may have a
        successor.
        """
        outcome = self.record_heartbeat(beat)
        if outcome is not None:
            return outcome
        image = self._quorum.proposed
        broker = brokers.current(image, beat.broker_id, beat.broker_epoch)
        if beat.wants_to_leave:
            await self._quorum.propose(brokers.begin_shutdown(image, broker.id, broker.epoch, self._rules()))
            await self.change_rest(broker.id)
            if self.hand_over_vote is not None:
                await self.hand_over_vote(broker.id)
            if self._may_leave(beat):
                await self._quorum.propose(brokers.fence(self._quorum.proposed, broker.id, self._rules()))
        else:
            await self._quorum.propose(brokers.unfence(image, broker.id, broker.epoch, self._rules()))
            after = await self.change_rest(broker.id)
            self.heartbeats.deposed(broker.id, after.offset)
        return self._outcome(beat, broker)

    async def change_rest(self, broker_id: int) -> MetadataImage:
        """Applies the remaining partition changes of a broker's last state change, and returns the resulting image.

        Raises `ApiError`.
        """
        while records := brokers.rest(self._quorum.proposed, broker_id, self._rules()):
            await self._quorum.propose(records)
        return await self._quorum.propose([])

    def record_heartbeat(self, beat: Heartbeat) -> HeartbeatOutcome | None:
        """Records that a broker is alive.

        Returns None if the broker must be unfenced, or wants to leave: `heartbeat` does the rest. Raises `ApiError`.
        """
        self._quorum.check_controller_lease()
        broker = brokers.current(self._quorum.proposed, beat.broker_id, beat.broker_epoch)
        self.heartbeats.touch(broker.id, self._clock.monotonic())
        if beat.wants_to_leave:
            return self._outcome(beat, broker) if broker.fenced else None
        if broker.fenced and beat.metadata_offset >= broker.epoch and not beat.wants_to_be_fenced:
            return None
        return self._outcome(beat, broker)

    def _outcome(self, beat: Heartbeat, broker: BrokerImage) -> HeartbeatOutcome:
        caught_up = beat.metadata_offset >= broker.epoch and self.heartbeats.knows(broker.id, beat.metadata_offset)
        now = self._quorum.image.brokers.get(broker.id, broker)
        return HeartbeatOutcome(caught_up=caught_up, fenced=now.fenced, may_leave=self._may_leave(beat))

    def _may_leave(self, beat: Heartbeat) -> bool:
        return beat.wants_to_leave and not leadership.leads_what_others_could(self._quorum.image, beat.broker_id)

    # -- other signs of life and death ------------------------------------------------------------------------------

    def record_hang_up(self, broker_id: int) -> None:
        """Records that a broker closed its heartbeat connection, so that the controller probes the broker."""
        self.heartbeats.hung_up.add(broker_id)
        self.on_hang_up()

    # -- sessions -----------------------------------------------------------------------------------------------------

    def mark_awake(self) -> None:
        """Records that this process runs. Time in which it did not run counts for no session."""
        self.heartbeats.awake(self._clock.monotonic())

    async def fence_stale(self) -> None:
        """Fences the brokers whose sessions are over."""
        for broker_id, why in self.heartbeats.stale(self._clock.monotonic()):
            records = brokers.fence(self._quorum.proposed, broker_id, self._rules())
            self.heartbeats.forget(broker_id)
            if not records:
                continue
            log.warning("broker %d: %s, fenced; its partitions get new leaders", broker_id, why)
            try:
                await self._quorum.propose(records)
                await self.change_rest(broker_id)
            except ApiError as problem:
                log.warning("broker %d: fencing failed, retrying: %s", broker_id, problem)
                return

    def _leadership_changed(self, is_active_controller: bool) -> None:
        if is_active_controller:
            image = self._quorum.image
            alive = [broker.id for broker in image.brokers.values() if not broker.fenced]
            self.heartbeats.begin(alive, self._clock.monotonic(), image.offset)

    def _mark_deposed(self, step: Step) -> None:
        """Records the brokers that must apply a lost leadership before heartbeats renew their lease again."""
        if not self._quorum.is_active_controller:
            return
        for record in step.batch.records:
            if isinstance(record, PartitionChangeRecord) and record.leader != NO_CHANGE:
                before = step.before.partition(record.topic_id, record.partition_id)
                if before is not None and before.leader not in (NO_LEADER, record.leader):
                    self.heartbeats.deposed(before.leader, step.batch.last_offset)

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
        return min(self.interval + min(self.interval, _SLACK), _LEASE_OF_SESSION * self.session)

    @property
    def death(self) -> float:
        """Minimum time after a heartbeat before the controller may move a broker's leadership."""
        return _DEATH_OF_LEASE * self.lease


@dataclass(frozen=True, slots=True)
class _Contact:
    at: float
    slept: float
    """Total time that the controller had been paused by then, in seconds."""


class Heartbeats:
    """Decides which brokers are alive, from their heartbeats to the active controller (KIP-631).

    A plain class: contacts and `now` in seconds go in, brokers to fence come out. A silent broker loses its partitions
    only after a whole session, because a paused process looks the same as a dead one. A broker whose process is proven
    dead is fenced after `HeartbeatTimes.death`.

    Two rules keep a controller from blaming brokers for its own pause. A new controller gives every broker a full
    session. Time in which the controller itself did not run counts for no session.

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
        self._longest_gap = 2 * poll_interval
        self._awake_at: float | None = None
        self._slept = 0.0
        self._contacts: dict[int, _Contact] = {}
        self._dead: set[int] = set()
        self.hung_up: set[int] = set()
        """Brokers that closed the connection of their last heartbeat."""
        self._deposed: dict[int, int] = {}
        """For each broker, the metadata offset at which it lost leaderships. The broker must reach this offset."""
        self._withheld: Counter[int] = Counter()
        """Number of hand-overs that are in progress, by broker."""

    def begin(self, brokers: Iterable[int], now: float, offset: int) -> None:
        """Starts a controller term. `brokers` are the unfenced brokers as of this metadata offset."""
        self._awake_at = now
        self._contacts = {broker: _Contact(now, self._slept) for broker in brokers}
        self._deposed = dict.fromkeys(self._contacts, offset)
        self._dead.clear()
        self.hung_up.clear()

    def awake(self, now: float) -> None:
        """Records that the controller is running. After a pause, all sessions are extended by its duration."""
        if self._awake_at is not None and now - self._awake_at > self._longest_gap:
            self._slept += now - self._awake_at
        self._awake_at = now

    def touch(self, broker: int, now: float) -> None:
        self.awake(now)
        self._contacts[broker] = _Contact(now, self._slept)
        self.lives(broker)

    def deposed(self, broker: int, offset: int) -> None:
        """Records the metadata offset at which a broker lost its leaderships, or returned."""
        self._deposed[broker] = max(offset, self._deposed.get(broker, -1))

    def withhold_lease(self, broker: int) -> None:
        """Stops renewing a broker's lease, because it is about to lose leaderships."""
        self._withheld[broker] += 1

    def allow_lease(self, broker: int, offset: int) -> None:
        """Ends `withhold_lease`. The broker must first apply the metadata up to `offset`."""
        self._withheld[broker] -= 1
        self.deposed(broker, offset)

    def heard(self) -> dict[int, float]:
        """Returns the time of each broker's last heartbeat."""
        return {broker: contact.at for broker, contact in self._contacts.items()}

    def knows(self, broker: int, offset: int) -> bool:
        """Returns True if a broker that has applied the metadata up to `offset` knows all leaderships that it lost."""
        return offset >= self._deposed.get(broker, -1) and not self._withheld[broker]

    def died(self, broker: int) -> None:
        """Records that a broker's process is proven dead. The broker is then fenced before its session ends."""
        if broker in self._contacts:
            self._dead.add(broker)

    def lives(self, broker: int) -> None:
        """Records a sign of life other than a heartbeat."""
        self._dead.discard(broker)
        self.hung_up.discard(broker)

    def forget(self, broker: int) -> None:
        self._contacts.pop(broker, None)
        self._deposed.pop(broker, None)
        self.lives(broker)

    def stale(self, now: float) -> list[tuple[int, str]]:
        """Brokers to fence, in order, each with the reason."""
        self.awake(now)
        found = []
        for broker, contact in sorted(self._contacts.items()):
            if broker == self._me:
                continue
            if contact.at + self.times.session + self._slept - contact.slept <= now:
                found.append((broker, f"session expired after {self.times.session:g} s"))
            elif broker in self._dead and contact.at + self.times.death <= now:
                found.append((broker, "its process has exited"))
        return found
