"""This broker's view of the other members, and the effect of rumors on it.

The roster applies rumors, records events, and selects the members to probe and gossip to. It sends nothing, and does
not contain the local broker, which `swim.py` handles.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from sprawl.cluster.gossip.lifeguard import Suspicion, SwimSettings
from sprawl.cluster.gossip.members import (
    NOBODY,
    GossipMember,
    MemberChange,
    MemberEvent,
    Rumour,
    State,
    about,
    transition,
)


@dataclass(slots=True)
class RosterEntry:
    member: GossipMember
    state: State
    since: float
    suspected_by: int = NOBODY

    @property
    def rank(self) -> tuple[int, int, State]:
        return self.member.life, self.member.incarnation, self.state

    def rumour(self, *, include_record: bool = False) -> Rumour:
        return about(self.member, self.state, self.suspected_by, include_record=include_record)


class Roster:
    def __init__(self, settings: SwimSettings, rng: random.Random) -> None:
        self._settings = settings
        self._rng = rng
        self.entries: dict[int, RosterEntry] = {}
        self.suspicions: dict[int, Suspicion] = {}
        self.events: list[MemberEvent] = []
        self._probe_order: list[int] = []
        """All present members, in the random order of this probe round (SWIM, section 4.3)."""
        self._probe_index = 0

    @property
    def present(self) -> int:
        """The number of alive or suspected members, excluding this broker."""
        return len(self._probe_order)

    @property
    def absent(self) -> int:
        return len(self.entries) - len(self._probe_order)

    def apply(self, rumour: Rumour, now: float) -> bool:
        """Applies a rumor. Returns True if it should be gossiped further."""
        entry = self.entries.get(rumour.node_id)
        if entry is None:
            return self._add_member(rumour, now)
        if rumour.rank > entry.rank:
            self._update_member(entry, rumour, now)
            return True

        if rumour.rank[:2] == entry.rank[:2] and rumour.member is not None:
            entry.member = rumour.member  # it may have been known only by rumours without a record
        if rumour.rank == entry.rank and rumour.state is State.SUSPECT:
            return self.suspicions[rumour.node_id].confirm(rumour.suspected_by)
        return False

    def next_to_probe(self) -> GossipMember | None:
        if not self._probe_order:
            return None
        if self._probe_index >= len(self._probe_order):
            self._rng.shuffle(self._probe_order)
            self._probe_index = 0

        node_id = self._probe_order[self._probe_index]
        self._probe_index += 1
        return self.entries[node_id].member

    def random_members(self, count: int, excluded: Collection[int] = ()) -> list[GossipMember]:
        """Returns up to `count` random present members."""
        sample_size = min(count + len(excluded), len(self._probe_order))
        sample = [node_id for node_id in self._rng.sample(self._probe_order, sample_size) if node_id not in excluded]
        return [self.entries[node_id].member for node_id in sample[:count]]

    def random_dead_member(self) -> GossipMember | None:
        dead = [entry.member for entry in self.entries.values() if entry.state is State.DEAD]
        return self._rng.choice(dead) if dead else None

    def expired(self, now: float) -> Iterator[Rumour]:
        """Yields the rumors that declare members dead after their suspicion has expired."""
        for node_id, suspicion in list(self.suspicions.items()):
            if now >= suspicion.ends:
                yield about(self.entries[node_id].member, State.DEAD)

    def forget(self, now: float) -> None:
        for node_id, entry in list(self.entries.items()):
            if not entry.state.present and now - entry.since >= self._settings.forget_after:
                del self.entries[node_id]
                self.events.append(MemberEvent(MemberChange.FORGOTTEN, entry.member))

    def _add_member(self, rumour: Rumour, now: float) -> bool:
        """Adds a new member unless it is dead, because push-pulls would otherwise keep dead members around forever."""
        if rumour.member is None or not rumour.state.present or len(self.entries) >= self._settings.max_members:
            return False
        self.entries[rumour.node_id] = RosterEntry(rumour.member, rumour.state, now, rumour.suspected_by)
        self._on_state_change(rumour, None, now)
        return True

    def _update_member(self, entry: RosterEntry, rumour: Rumour, now: float) -> None:
        before = entry.state
        old = entry.member
        record = rumour.member or replace(old, life=rumour.life, incarnation=rumour.incarnation)
        entry.member = record
        entry.state = rumour.state
        entry.since = now
        entry.suspected_by = rumour.suspected_by

        self._on_state_change(rumour, before, now)
        if before is rumour.state is State.ALIVE and replace(old, incarnation=record.incarnation) == record:
            self.events.pop()  # the member only refuted a suspicion

    def _on_state_change(self, rumour: Rumour, before: State | None, now: float) -> None:
        node_id = rumour.node_id
        after = rumour.state
        was_present = before is not None and before.present
        if after.present and not was_present:
            index = self._rng.randint(0, len(self._probe_order))
            self._probe_order.insert(index, node_id)
            self._probe_index += index < self._probe_index
        elif was_present and not after.present:
            index = self._probe_order.index(node_id)
            del self._probe_order[index]
            self._probe_index -= index < self._probe_index

        self.suspicions.pop(node_id, None)
        if after is State.SUSPECT:
            self.suspicions[node_id] = Suspicion(self._settings, len(self._probe_order) + 1, rumour.suspected_by, now)

        change = transition(before, after)
        if change is not None:
            self.events.append(MemberEvent(change, self.entries[node_id].member))
