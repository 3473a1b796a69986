"""SWIM with Lifeguard, which detects failed members by round-robin probing and gossips the result.

Its inputs are messages with their senders, push-pull snapshots, time, and event loop lag. Its outputs are messages to
send, members to push-pull with, and events. The class has no I/O, clock or randomness of its own. Its results are hints
that no decision may rely on alone.

A probe proceeds as follows, before scaling by local health:

    0                     PING the next member of this round, including any suspicion of it (the buddy system)
    probe_timeout         no ACK: RELAY through a few other members, which PING it and return ACK or NACK; also a TCP
                          check, or a push-pull with a suspected member so that it can refute
    probe_interval        still no ACK: gossip SUSPECT; silent relays count against the local health score
    + suspicion           no refutation: DEAD. A suspect refutes with a new incarnation

The papers are SWIM (Das, Gupta and Motivala, DSN 2002) and Lifeguard (Dadgar, Phillips and Currey, DSN-W 2018). As in
memberlist, there are also NEWS packets between probes, push-pull, and a TCP fallback for probes.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final

from sprawl.cluster.gossip.lifeguard import LocalHealth, SwimSettings
from sprawl.cluster.gossip.members import (
    GossipMember,
    MemberChange,
    MemberEvent,
    Peer,
    Rumour,
    State,
    about,
    life_after,
)
from sprawl.cluster.gossip.packets import (
    FIXED_BYTES,
    MAX_PACKET_BYTES,
    GossipMessage,
    GossipSnapshot,
    MemberDigest,
    MessageKind,
    rumour_bytes,
)
from sprawl.cluster.gossip.roster import Roster
from sprawl.cluster.gossip.rumours import GossipQueue, LatestDigests, retransmit_limit

MESSAGE_BYTES: Final = MAX_PACKET_BYTES - 64
"""Largest message; the rest of the packet is for the envelope."""
_NEVER: Final = float("inf")
_MAX_INCARNATIONS: Final = 2**31 - 2
_LEAVE_FANOUT: Final = 8
_URGENT_FANOUT: Final = 32
_MAX_RELAYED: Final = 256
_NACK_TIMEOUT_FRACTION: Final = 0.8
_UDP_BLOCKED_AFTER: Final = 3
"""UDP counts as blocked after this many consecutive probes succeed only over TCP.

A busy broker may be late for one or two.
"""
_RELAY_EXPIRY_INTERVALS: Final = 9
"""A relayed ping expires after this many probe intervals, the longest that an unhealthy requester waits."""


@dataclass(slots=True)
class Probe:
    target: GossipMember
    number: int
    indirect_at: float
    ends: float
    is_indirect: bool = False
    relays: int = 0
    unresponsive_relays: set[int] = field(default_factory=set)
    """Relays that have not answered yet."""


class Swim:
    def __init__(self, me: GossipMember, settings: SwimSettings, rng: random.Random, now: float) -> None:
        self.me = me
        self.left = False
        self.health = LocalHealth(settings)
        self._settings = settings
        self._rng = rng
        self._roster = Roster(settings, rng)
        self._broadcasts: GossipQueue[Rumour] = GossipQueue(rumour_bytes)
        self._digests = LatestDigests(settings)
        self._relays = Relays(settings)

        self._probe: Probe | None = None
        self._tcp_only_probes: Counter[int] = Counter()
        """For each member, the number of probes in a row that it has answered over TCP only."""
        self._probe_number = 0
        self._messages: list[tuple[Peer, GossipMessage]] = []
        self._syncs: list[Peer] = []
        self._tcp_checks: list[Peer] = []

        self._next_probe = now + rng.random() * settings.probe_interval
        self._next_gossip = now
        self._next_sync = now + rng.random() * settings.sync_interval
        self._next_reconnect = now + settings.reconnect_interval
        self._broadcast(about(me, State.ALIVE))

    # -- input ------------------------------------------------------------------------------------------------------

    def receive(self, message: GossipMessage, source: Peer, now: float) -> None:
        """Handles a message from `source`, which has been authenticated with the cluster key."""
        for rumour in message.rumours:
            self._apply(rumour, now)
        self._digests.merge(self._live_digests(message.digests), now)

        match message.kind:
            case MessageKind.PING if message.subject == self.me.node_id and not self.left:
                self._send(self._advertised_peer(source), MessageKind.ACK, message.number, message.subject)
            case MessageKind.RELAY if not self.left:
                self._relay(message, source, now)
            case MessageKind.ACK:
                self._on_ack(message, source, now)
            case MessageKind.NACK:
                if self._probe is not None and self._probe.number == message.number:
                    self._probe.unresponsive_relays.discard(source.node_id)
            case _:
                pass

    def merge(self, snapshot: GossipSnapshot, now: float) -> None:
        """Merges a push-pull snapshot.

        Members that the peer considers dead, but this broker does not, become suspects so that they can refute.
        Otherwise each side of a healed partition would declare the other side's live members dead. A broker that was
        alone does not gossip the members that it learns here, because the others already have them.
        """
        joining = not self._roster.entries
        for rumour in snapshot.rumours:
            entry = self._roster.entries.get(rumour.node_id)
            if rumour.state is State.DEAD and entry is not None and entry.state.present:
                rumour = replace(rumour, state=State.SUSPECT)
            self._apply(rumour, now, broadcast=not joining)

        for sender in snapshot.rumours[:1]:  # a snapshot starts with its sender
            self._digests.merge(self._live_digests(snapshot.digests), now, sender.node_id)

    def reached(self, node_id: int, now: float) -> bool:
        """Records a successful push-pull or TCP check. Returns True if only TCP has worked for several probes."""
        probe = self._probe
        if probe is None or probe.target.node_id != node_id:
            return False

        self._probe = None
        self.health.add(-1)
        self._tcp_only_probes[node_id] += probe.is_indirect
        return self._tcp_only_probes[node_id] >= _UDP_BLOCKED_AFTER

    def tick(self, now: float) -> None:
        """Runs the due timers. Call it at `next_due`, and report delays with `lag`."""
        if self.left:
            self._gossip(now)
            return

        for requester, kind, number, subject in self._relays.overdue(now):
            self._send(requester, kind, number, subject)
        self._advance_probe(now)
        for rumour in self._roster.expired(now):
            self._apply(rumour, now)
        self._gossip(now)
        self._schedule_syncs(now)

    def lag(self, seconds: float) -> None:
        """Records that the event loop was `seconds` late, so that responses may have arrived but not been read."""
        if not self.health.lagged(seconds):
            return

        if self._probe is not None:
            self._probe.indirect_at += seconds
            self._probe.ends += seconds
        for suspicion in self._roster.suspicions.values():
            suspicion.postpone(seconds)

    def leave(self, now: float) -> None:
        """Announces that this broker is leaving.

        It stops probing and responding, and a few more ticks spread the news.
        """
        if self.left:
            return

        self.left = True
        self._probe = None
        self._broadcasts.put(self.me.node_id, about(self.me, State.LEFT, self.me.node_id))
        for member in self._roster.random_members(_LEAVE_FANOUT):
            self._send(member.peer, MessageKind.NEWS)
        self._next_gossip = now + self._settings.gossip_interval

    def set_digest(self, content: bytes, now: float, *, urgent: bool = False) -> None:
        """Sets this broker's digest, which is sent once per digest interval, or ten times as often if urgent.

        An urgent digest gets its own packets, because a member could miss several in a row if they only rode on probes.
        """
        digest = self._digests.set_mine(self.me, content, now, self._roster.present + 1, urgent=urgent)
        if urgent and digest is not None:
            message = GossipMessage(MessageKind.NEWS, digests=(digest,))
            self._messages += [(member.peer, message) for member in self._roster.random_members(_URGENT_FANOUT)]

    # -- output -----------------------------------------------------------------------------------------------------

    @property
    def next_due(self) -> float:
        if self.left:
            return self._next_gossip if len(self._broadcasts) else _NEVER

        probe = self._probe
        suspicions = self._roster.suspicions
        next_probe = self._next_probe if probe is None else probe.ends if probe.is_indirect else probe.indirect_at
        due = min(self._next_sync, self._next_reconnect, next_probe, self._relays.next_due)
        if self._next_gossip < due and len(self._broadcasts) and self._roster.present:
            due = self._next_gossip
        if suspicions:
            due = min(due, *(suspicion.ends for suspicion in suspicions.values()))
        return due

    @property
    def awaits_responses(self) -> bool:
        """True while responses are pending, so that a local stall could be mistaken for another member's failure."""
        return self._probe is not None or bool(self._roster.suspicions)

    def take_messages(self) -> list[tuple[Peer, GossipMessage]]:
        pending = self._messages
        self._messages = []
        return pending

    def take_syncs(self) -> list[Peer]:
        """Returns the members to push-pull with."""
        pending = self._syncs
        self._syncs = []
        return pending

    def take_tcp_checks(self) -> list[Peer]:
        """Returns the members to check over TCP, without exchanging state."""
        pending = self._tcp_checks
        self._tcp_checks = []
        return pending

    def take_events(self) -> list[MemberEvent]:
        pending = self._roster.events
        self._roster.events = []
        return pending

    def snapshot(self) -> GossipSnapshot:
        local = about(self.me, State.LEFT if self.left else State.ALIVE, include_record=True)
        others = (entry.rumour(include_record=True) for entry in self._roster.entries.values())
        return GossipSnapshot((local, *others), self._digests.all())

    # -- membership -------------------------------------------------------------------------------------------------

    def members(self) -> list[tuple[GossipMember, State]]:
        """Returns all known members, starting with this broker."""
        local = (self.me, State.LEFT if self.left else State.ALIVE)
        return [local, *((entry.member, entry.state) for entry in self._roster.entries.values())]

    def known(self, node_id: int) -> tuple[GossipMember, State] | None:
        entry = self._roster.entries.get(node_id)
        return None if entry is None else (entry.member, entry.state)

    def digests(self) -> tuple[MemberDigest, ...]:
        """Returns the latest digest of each live member, including this broker."""
        return tuple(digest for digest in self._digests.all() if self._is_present(digest.node_id))

    def digests_of_others(self) -> list[tuple[MemberDigest, float]]:
        """Returns each other live member's latest promptly delivered digest, with its arrival time."""
        return self._digests.excluding(self.me.node_id)

    # -- probing ----------------------------------------------------------------------------------------------------

    def _advance_probe(self, now: float) -> None:
        probe = self._probe
        if probe is not None and now >= probe.ends:
            self._on_probe_timeout(probe, now)
        elif probe is not None and not probe.is_indirect and now >= probe.indirect_at:
            self._probe_indirectly(probe)
        if self._probe is None and now >= self._next_probe:
            self._begin_probe(now)

    def _begin_probe(self, now: float) -> None:
        settings = self._settings
        factor = self.health.factor
        self._next_probe = now + settings.probe_interval * factor
        target = self._roster.next_to_probe()
        if target is None:
            return

        number = self._next_probe_number()
        self._probe = Probe(target, number, now + settings.probe_timeout * factor, self._next_probe)
        self._send(target.peer, MessageKind.PING, number, target.node_id)

    def _probe_indirectly(self, probe: Probe) -> None:
        probe.is_indirect = True
        relays = self._roster.random_members(self._settings.relays, (probe.target.node_id,))
        probe.relays = len(relays)
        probe.unresponsive_relays = {relay.node_id for relay in relays}
        for relay in relays:
            self._send(relay.peer, MessageKind.RELAY, probe.number, probe.target.node_id)

        entry = self._roster.entries.get(probe.target.node_id)
        is_alive = entry is not None and entry.state is State.ALIVE
        (self._tcp_checks if is_alive else self._syncs).append(probe.target.peer)

    def _on_probe_timeout(self, probe: Probe, now: float) -> None:
        self._probe = None
        self.health.add(len(probe.unresponsive_relays) if probe.relays else 1)
        entry = self._roster.entries.get(probe.target.node_id)
        if entry is not None and entry.state.present:
            self._apply(about(entry.member, State.SUSPECT, self.me.node_id), now)

    def _on_ack(self, message: GossipMessage, source: Peer, now: float) -> None:
        relayed = self._relays.answered(message.number, source.node_id)
        if relayed is not None:
            self._send(self._advertised_peer(relayed.requester), MessageKind.ACK, relayed.number, source.node_id)
            return

        probe = self._probe
        if probe is not None and (probe.number, probe.target.node_id) == (message.number, message.subject):
            self._probe = None
            self._tcp_only_probes.pop(message.subject, None)
            self.health.add(-1)

    def _relay(self, message: GossipMessage, source: Peer, now: float) -> None:
        entry = self._roster.entries.get(message.subject)
        if entry is None or not entry.state.present:
            return

        number = self._next_probe_number()
        if self._relays.take(number, source, message.number, message.subject, now):
            self._send(entry.member.peer, MessageKind.PING, number, message.subject)

    # -- rumours ----------------------------------------------------------------------------------------------------

    def _apply(self, rumour: Rumour, now: float, *, broadcast: bool = True) -> None:
        if rumour.node_id == self.me.node_id:
            self._refute(rumour)
        elif self._roster.apply(rumour, now):
            if broadcast:
                self._broadcast(rumour if rumour.state is State.ALIVE else replace(rumour, member=None))
            if not rumour.state.present:
                self._digests.forget(rumour.node_id)

    def _refute(self, rumour: Rumour) -> None:
        """Refutes a rumor about this broker with a higher incarnation (SWIM, section 4.2)."""
        other = rumour.member
        if self.left or rumour.rank <= (self.me.life, self.me.incarnation, State.ALIVE):
            return
        if other is not None and other.directory_id != self.me.directory_id and rumour.state.present:
            self._roster.events.append(MemberEvent(MemberChange.CONFLICT, other))
            return

        if rumour.life > self.me.life or rumour.incarnation >= _MAX_INCARNATIONS:
            life = life_after(rumour.life, self._rng.getrandbits(20))
            self.me = replace(self.me, life=life, incarnation=0)
        else:
            self.me = replace(self.me, incarnation=rumour.incarnation + 1)

        if rumour.state is not State.ALIVE:
            self.health.add(1)
        self._broadcast(about(self.me, State.ALIVE))

    def _broadcast(self, rumour: Rumour) -> None:
        self._broadcasts.put(rumour.node_id, rumour)

    def _gossip(self, now: float) -> None:
        if now < self._next_gossip or not len(self._broadcasts):
            return
        self._next_gossip = now + self._settings.gossip_interval
        for member in self._roster.random_members(self._settings.gossip_fanout):
            self._send(member.peer, MessageKind.NEWS)

    def _send(self, to: Peer, kind: MessageKind, number: int = 0, subject: int = -1) -> None:
        """Sends a message with as many rumors as fit, starting with any suspicion of the receiver itself."""
        free_bytes = MESSAGE_BYTES - FIXED_BYTES
        rumours: list[Rumour] = []
        entry = self._roster.entries.get(to.node_id)
        includes_suspicion = self._settings.lifeguard or kind is not MessageKind.PING
        if entry is not None and entry.state is not State.ALIVE and includes_suspicion:
            rumours.append(entry.rumour())
            free_bytes -= rumour_bytes(rumours[0])

        nodes = self._roster.present + 1
        limit = retransmit_limit(self._settings.retransmit_multiplier, nodes)
        for rumour in self._broadcasts.take(free_bytes, limit, to.node_id):
            free_bytes -= rumour_bytes(rumour)
            rumours.append(rumour)

        digests = self._digests.take(free_bytes, nodes, to.node_id)
        self._messages.append((to, GossipMessage(kind, number, subject, tuple(rumours), digests)))

    # -- push-pulls and helpers -------------------------------------------------------------------------------------

    def _schedule_syncs(self, now: float) -> None:
        if now >= self._next_sync:
            self._next_sync = now + self._settings.sync_interval_for(self._roster.present + 1)
            self._syncs += [member.peer for member in self._roster.random_members(1)]
            self._roster.forget(now)

        if now >= self._next_reconnect:
            self._next_reconnect = now + self._settings.reconnect_interval
            dead = self._roster.random_dead_member()
            if dead is not None and self._rng.random() * max(1, self._roster.present) < self._roster.absent:
                self._syncs.append(dead.peer)

    def _advertised_peer(self, source: Peer) -> Peer:
        """Returns the address in the member's record, rather than its packet's source address."""
        entry = self._roster.entries.get(source.node_id)
        return entry.member.peer if entry is not None and entry.member.life == source.life else source

    def _live_digests(self, digests: Iterable[MemberDigest]) -> list[MemberDigest]:
        """Returns the digests of live members only, because the timestamps of dead members may be hours
        old.
        """
        return [digest for digest in digests if self._is_present(digest.node_id)]

    def _is_present(self, node_id: int) -> bool:
        entry = self._roster.entries.get(node_id)
        return node_id == self.me.node_id or (entry is not None and entry.state.present)

    def _next_probe_number(self) -> int:
        self._probe_number = (self._probe_number + 1) % 2**31
        return self._probe_number


@dataclass(slots=True)
class RelayedPing:
    requester: Peer
    number: int
    """The requester's probe number."""
    subject: int
    nack_at: float
    ends: float


class Relays:
    """The pings that this broker sends on behalf of others (SWIM's ping-req, Lifeguard's nack).

    It tracks each requester and the response that is due. Open pings are bounded, and excess requests get no response,
    which the requester counts against its own health.
    """

    def __init__(self, settings: SwimSettings) -> None:
        timeout = min(settings.probe_timeout, settings.probe_interval - settings.probe_timeout)
        self._nack_after = _NACK_TIMEOUT_FRACTION * timeout
        self._expiry_seconds = _RELAY_EXPIRY_INTERVALS * settings.probe_interval
        self._lifeguard = settings.lifeguard
        self._pending: dict[int, RelayedPing] = {}
        """The unacknowledged pings, by this broker's own probe number."""

    def take(self, local_number: int, requester: Peer, number: int, subject: int, now: float) -> bool:
        """Adds a relayed ping. Returns False if there are too many."""
        if len(self._pending) >= _MAX_RELAYED:
            return False
        self._pending[local_number] = RelayedPing(
            requester, number, subject, now + self._nack_after, now + self._expiry_seconds
        )
        return True

    def answered(self, local_number: int, by: int) -> RelayedPing | None:
        """Returns the relayed ping that this ACK responds to, or None."""
        relay = self._pending.get(local_number)
        if relay is None or relay.subject != by:
            return None
        return self._pending.pop(local_number)

    def overdue(self, now: float) -> list[tuple[Peer, MessageKind, int, int]]:
        """Returns NACKs for the requesters whose relayed pings are still unacknowledged."""
        nacks = []
        for local_number, relay in list(self._pending.items()):
            if now >= relay.ends:
                del self._pending[local_number]
            elif now >= relay.nack_at:
                relay.nack_at = float("inf")
                if self._lifeguard:
                    nacks.append((relay.requester, MessageKind.NACK, relay.number, relay.subject))
        return nacks

    @property
    def next_due(self) -> float:
        return min(min(relay.nack_at, relay.ends) for relay in self._pending.values()) if self._pending else math.inf
