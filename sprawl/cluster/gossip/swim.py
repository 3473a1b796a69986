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
_FAREWELLS: Final = 8
_URGENT_RECEIVERS: Final = 32
_MAX_RELAYED: Final = 256
_NACK_AFTER: Final = 0.8
_UDP_BLOCKED_AFTER: Final = 3
"""Probes in a row that a member answers over TCP only. A busy node may be late for one or two."""
_KEPT: Final = 9
"""Probe intervals for which a relayed ping is kept: the longest wait of an unhealthy node."""


@dataclass(slots=True)
class Probe:
    target: GossipMember
    number: int
    widens: float
    ends: float
    widened: bool = False
    relays: int = 0
    silent: set[int] = field(default_factory=set)
    """Relays that have not answered yet."""


class Swim:
    def __init__(self, me: GossipMember, settings: SwimSettings, rng: random.Random, now: float) -> None:
        self.me = me
        self.left = False
        self.health = LocalHealth(settings)
        self._settings = settings
        self._rng = rng
        self._roster = Roster(settings, rng)
        self._news: GossipQueue[Rumour] = GossipQueue(rumour_bytes)
        self._digests = LatestDigests(settings)
        self._relays = Relays(settings)
        self._probe: Probe | None = None
        self._only_over_tcp: Counter[int] = Counter()
        """For each member, the number of probes in a row that it has answered over TCP only."""
        self._number = 0
        self._messages: list[tuple[Peer, GossipMessage]] = []
        self._syncs: list[Peer] = []
        self._tcp_checks: list[Peer] = []
        self._next_probe = now + rng.random() * settings.probe_interval
        self._next_news = now
        self._next_sync = now + rng.random() * settings.sync_interval
        self._next_reconnect = now + settings.reconnect_interval
        self._broadcast(about(me, State.ALIVE))

    # -- input ------------------------------------------------------------------------------------------------------

    def receive(self, message: GossipMessage, source: Peer, now: float) -> None:
        """Handles a message from `source`, which has been authenticated with the cluster key."""
        for rumour in message.rumours:
            self._apply(rumour, now)
        self._digests.merge(self._of_present(message.digests), now)
        match message.kind:
            case MessageKind.PING if message.subject == self.me.node_id and not self.left:
                self._send(self._known(source), MessageKind.ACK, message.number, message.subject)
            case MessageKind.RELAY if not self.left:
                self._relay(message, source, now)
            case MessageKind.ACK:
                self._acknowledged(message, source, now)
            case MessageKind.NACK:
                if self._probe is not None and self._probe.number == message.number:
                    self._probe.silent.discard(source.node_id)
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
        for sender in snapshot.rumours[:1]:  # each node names itself first
            self._digests.merge(self._of_present(snapshot.digests), now, sender.node_id)

    def reached(self, node_id: int, now: float) -> bool:
        """Records a successful push-pull or TCP check. Returns True if only TCP has worked for several probes."""
        probe = self._probe
        if probe is None or probe.target.node_id != node_id:
            return False
        self._probe = None
        self.health.add(-1)
        self._only_over_tcp[node_id] += probe.widened
        return self._only_over_tcp[node_id] >= _UDP_BLOCKED_AFTER

    def tick(self, now: float) -> None:
        """Runs the due timers. Call it at `next_due`, and report delays with `lag`."""
        if self.left:
            self._spread_news(now)
            return
        for answer, kind, number, subject in self._relays.overdue(now):
            self._send(answer, kind, number, subject)
        self._advance_probe(now)
        for verdict in self._roster.expired(now):
            self._apply(verdict, now)
        self._spread_news(now)
        self._arrange_syncs(now)

    def lag(self, seconds: float) -> None:
        """Records that the event loop was `seconds` late, so that responses may have arrived but not been read."""
        if not self.health.lagged(seconds):
            return
        if self._probe is not None:
            self._probe.widens += seconds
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
        self._news.put(self.me.node_id, about(self.me, State.LEFT, self.me.node_id))
        for member in self._roster.random_members(_FAREWELLS):
            self._send(member.peer, MessageKind.NEWS)
        self._next_news = now + self._settings.gossip_interval

    def set_digest(self, content: bytes, now: float, *, urgent: bool = False) -> None:
        """Sets this broker's digest, which is sent once per digest interval, or ten times as often if urgent.

        An urgent digest gets its own packets, because a member could miss several in a row if they only rode on probes.
        """
        note = self._digests.set_mine(self.me, content, now, self._roster.present + 1, urgent=urgent)
        if urgent and note is not None:
            message = GossipMessage(MessageKind.NEWS, digests=(note,))
            self._messages += [(member.peer, message) for member in self._roster.random_members(_URGENT_RECEIVERS)]

    # -- output -----------------------------------------------------------------------------------------------------

    @property
    def next_due(self) -> float:
        if self.left:
            return self._next_news if len(self._news) else _NEVER
        probe, suspicions = self._probe, self._roster.suspicions
        next_probe = self._next_probe if probe is None else probe.ends if probe.widened else probe.widens
        due = min(self._next_sync, self._next_reconnect, next_probe, self._relays.next_due)
        if self._next_news < due and len(self._news) and self._roster.present:
            due = self._next_news
        if suspicions:
            due = min(due, *(suspicion.ends for suspicion in suspicions.values()))
        return due

    @property
    def waits_for_answers(self) -> bool:
        """True if a local stall could be mistaken for another member's silence."""
        return self._probe is not None or bool(self._roster.suspicions)

    def take_messages(self) -> list[tuple[Peer, GossipMessage]]:
        taken, self._messages = self._messages, []
        return taken

    def take_syncs(self) -> list[Peer]:
        """Returns the members to push-pull with."""
        taken, self._syncs = self._syncs, []
        return taken

    def take_tcp_checks(self) -> list[Peer]:
        """Returns the members to check over TCP, without exchanging state."""
        taken, self._tcp_checks = self._tcp_checks, []
        return taken

    def take_events(self) -> list[MemberEvent]:
        taken, self._roster.events = self._roster.events, []
        return taken

    def snapshot(self) -> GossipSnapshot:
        mine = about(self.me, State.LEFT if self.left else State.ALIVE, introduce=True)
        others = (entry.rumour(introduce=True) for entry in self._roster.entries.values())
        return GossipSnapshot((mine, *others), self._digests.all())

    # -- membership -------------------------------------------------------------------------------------------------

    def members(self) -> list[tuple[GossipMember, State]]:
        """Returns all known members, starting with this broker."""
        mine = (self.me, State.LEFT if self.left else State.ALIVE)
        return [mine, *((entry.member, entry.state) for entry in self._roster.entries.values())]

    def known(self, node_id: int) -> tuple[GossipMember, State] | None:
        entry = self._roster.entries.get(node_id)
        return None if entry is None else (entry.member, entry.state)

    def digests(self) -> tuple[MemberDigest, ...]:
        """Returns the latest digest of each live member, including this broker."""
        return tuple(note for note in self._digests.all() if self._is_present(note.node_id))

    def digests_of_others(self) -> list[tuple[MemberDigest, float]]:
        """Returns each other live member's latest promptly delivered digest, with its arrival time."""
        return self._digests.but(self.me.node_id)

    # -- probing ----------------------------------------------------------------------------------------------------

    def _advance_probe(self, now: float) -> None:
        probe = self._probe
        if probe is not None and now >= probe.ends:
            self._failed(probe, now)
        elif probe is not None and not probe.widened and now >= probe.widens:
            self._widen(probe)
        if self._probe is None and now >= self._next_probe:
            self._begin_probe(now)

    def _begin_probe(self, now: float) -> None:
        settings, factor = self._settings, self.health.factor
        self._next_probe = now + settings.probe_interval * factor
        target = self._roster.next_to_probe()
        if target is None:
            return
        number = self._new_number()
        self._probe = Probe(target, number, now + settings.probe_timeout * factor, self._next_probe)
        self._send(target.peer, MessageKind.PING, number, target.node_id)

    def _widen(self, probe: Probe) -> None:
        probe.widened = True
        relays = self._roster.random_members(self._settings.relays, (probe.target.node_id,))
        probe.relays = len(relays)
        probe.silent = {relay.node_id for relay in relays}
        for relay in relays:
            self._send(relay.peer, MessageKind.RELAY, probe.number, probe.target.node_id)
        entry = self._roster.entries.get(probe.target.node_id)
        trusted = entry is not None and entry.state is State.ALIVE
        (self._tcp_checks if trusted else self._syncs).append(probe.target.peer)

    def _failed(self, probe: Probe, now: float) -> None:
        self._probe = None
        self.health.add(len(probe.silent) if probe.relays else 1)
        entry = self._roster.entries.get(probe.target.node_id)
        if entry is not None and entry.state.present:
            self._apply(about(entry.member, State.SUSPECT, self.me.node_id), now)

    def _acknowledged(self, message: GossipMessage, source: Peer, now: float) -> None:
        requester = self._relays.answered(message.number, source.node_id)
        if requester is not None:
            self._send(self._known(requester.asker), MessageKind.ACK, requester.number, source.node_id)
            return
        probe = self._probe
        if probe is not None and (probe.number, probe.target.node_id) == (message.number, message.subject):
            self._probe = None
            self._only_over_tcp.pop(message.subject, None)
            self.health.add(-1)

    def _relay(self, message: GossipMessage, source: Peer, now: float) -> None:
        entry = self._roster.entries.get(message.subject)
        if entry is None or not entry.state.present:
            return
        number = self._new_number()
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
        self._news.put(rumour.node_id, rumour)

    def _spread_news(self, now: float) -> None:
        if now < self._next_news or not len(self._news):
            return
        self._next_news = now + self._settings.gossip_interval
        for member in self._roster.random_members(self._settings.gossip_fanout):
            self._send(member.peer, MessageKind.NEWS)

    def _send(self, to: Peer, kind: MessageKind, number: int = 0, subject: int = -1) -> None:
        """Sends a message with as many rumors as fit, starting with any suspicion of the receiver itself."""
        room = MESSAGE_BYTES - FIXED_BYTES
        rumours: list[Rumour] = []
        entry = self._roster.entries.get(to.node_id)
        if (
            entry is not None
            and entry.state is not State.ALIVE
            and (self._settings.lifeguard or kind is not MessageKind.PING)
        ):
            rumours.append(entry.rumour())
            room -= rumour_bytes(rumours[0])
        nodes = self._roster.present + 1
        limit = retransmit_limit(self._settings.retransmit_multiplier, nodes)
        for rumour in self._news.take(room, limit, to.node_id):
            room -= rumour_bytes(rumour)
            rumours.append(rumour)
        notes = self._digests.take(room, nodes, to.node_id)
        self._messages.append((to, GossipMessage(kind, number, subject, tuple(rumours), notes)))

    # -- push-pulls and helpers -------------------------------------------------------------------------------------

    def _arrange_syncs(self, now: float) -> None:
        if now >= self._next_sync:
            self._next_sync = now + self._settings.sync_pause(self._roster.present + 1)
            self._syncs += [member.peer for member in self._roster.random_members(1)]
            self._roster.forget(now)
        if now >= self._next_reconnect:
            self._next_reconnect = now + self._settings.reconnect_interval
            dead = self._roster.random_dead_member()
            if dead is not None and self._rng.random() * max(1, self._roster.present) < self._roster.absent:
                self._syncs.append(dead.peer)

    def _known(self, source: Peer) -> Peer:
        """Returns the address in the member's record, rather than its packet's source address."""
        entry = self._roster.entries.get(source.node_id)
        return entry.member.peer if entry is not None and entry.member.life == source.life else source

    def _of_present(self, notes: Iterable[MemberDigest]) -> list[MemberDigest]:
        """Omits the digests of dead members, which may be hours old and contain their creation time."""
        return [note for note in notes if self._is_present(note.node_id)]

    def _is_present(self, node_id: int) -> bool:
        entry = self._roster.entries.get(node_id)
        return node_id == self.me.node_id or (entry is not None and entry.state.present)

    def _new_number(self) -> int:
        self._number = (self._number + 1) % 2**31
        return self._number


@dataclass(slots=True)
class Relayed:
    asker: Peer
    number: int
    """Probe number of the asking node."""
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
        self._nack_after = _NACK_AFTER * timeout
        self._kept = _KEPT * settings.probe_interval
        self._lifeguard = settings.lifeguard
        self._open: dict[int, Relayed] = {}
        """Keyed by the number of this node's own ping."""

    def take(self, own: int, asker: Peer, number: int, subject: int, now: float) -> bool:
        """Adds a relayed ping. Returns False if there are too many."""
        if len(self._open) >= _MAX_RELAYED:
            return False
        self._open[own] = Relayed(asker, number, subject, now + self._nack_after, now + self._kept)
        return True

    def answered(self, own: int, by: int) -> Relayed | None:
        """Returns the relayed ping that this ACK responds to, or None."""
        relay = self._open.get(own)
        if relay is None or relay.subject != by:
            return None
        return self._open.pop(own)

    def overdue(self, now: float) -> list[tuple[Peer, MessageKind, int, int]]:
        """Returns NACKs for the requesters whose relayed pings are still unacknowledged."""
        nacks = []
        for own, relay in list(self._open.items()):
            if now >= relay.ends:
                del self._open[own]
            elif now >= relay.nack_at:
                relay.nack_at = float("inf")
                if self._lifeguard:
                    nacks.append((relay.asker, MessageKind.NACK, relay.number, relay.subject))
        return nacks

    @property
    def next_due(self) -> float:
        return min(min(relay.nack_at, relay.ends) for relay in self._open.values()) if self._open else math.inf
