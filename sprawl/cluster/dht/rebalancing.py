"""Moves replicas and leaders toward their fair shares, with as few moves as possible.

A broker below its lower bound takes replicas from the brokers furthest above their fair shares, and one above its upper
bound gives some away. A broker takes the partitions for which the ring ranks it highest. If no single move helps, a
chain of moves along a shortest path is used. The search stops after `_EFFORT` steps.

Leaders are balanced in the same way, by reordering replicas for as long as that helps.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from sprawl.cluster.dht.placements import Bounds, Placements, whole

NODE_JOINED: Final = "node joined"
OVER: Final = "over its share"
UNDER: Final = "under its share"
LEADS_OVER: Final = "leads over its share"
LEADS_UNDER: Final = "leads under its share"

_EFFORT: Final = 500_000  # partitions and moves examined, about a second
_Edges = Callable[[int], Iterator[tuple[int, int]]]


class Rebalancing:
    def __init__(self, placements: Placements, budget: int | None = None) -> None:
        self._placements: Final = placements
        self._budget: Final = budget
        self._effort = _EFFORT
        self._by_slot: dict[int, list[int]] | None = None

    @property
    def spent(self) -> bool:
        return not self._affords(1)

    def replicas(self) -> None:
        """Brings every broker's replica count within its bounds."""
        placements = self._placements
        counts, bounds = placements.counts, placements.bounds
        while not self.spent:
            before = placements.changes
            for place in range(placements.live):
                if counts[place] < bounds.low[place]:
                    self._pull(place)
            over = {place for place, count in enumerate(counts) if count > bounds.high[place]}
            if over:
                held = placements.holdings(over)
                for place in sorted(over):
                    self._push(place, held[place])
            if placements.changes == before:
                return

    def leaders(self) -> None:
        """Brings every broker's leader count within its bounds, moving replicas only if reordering is not enough."""
        placements = self._placements
        leads, bounds = placements.leads, placements.lead_bounds
        over = {place for place, lead in enumerate(leads) if lead > bounds.high[place]}
        under = {place for place in range(placements.live) if leads[place] < bounds.low[place]}
        if not over and not under:
            return
        held = placements.holdings(over | under)
        for place in sorted(over):
            self._hand_over(place, held[place])
        for place in sorted(under):
            self._take_over(place, held[place])
        self._chain_leaders()
        while not self.spent and self._effort > 0 and self._trade_leader():
            pass

    # -- replicas

    def _pull(self, place: int) -> None:
        """Fills an empty broker to its fair share, and any other to its lower bound.

        It takes replicas from brokers above their upper bounds first, then from those above their fair shares, and from
        others only to reach the lower bound.
        """
        placements, bounds = self._placements, self._placements.bounds
        reason = UNDER if placements.counts[place] else NODE_JOINED
        whole_fair = [whole(share) for share in bounds.fair]
        full = min(whole_fair[place], bounds.tight[place])
        enough = bounds.low[place] if placements.counts[place] else full
        self._redirect(place, full, whole_fair, reason)
        favourites: list[int] = []
        for givers, wanted in ((bounds.high, enough), (whole_fair, enough), (bounds.low, bounds.low[place])):
            missing = wanted - placements.counts[place]
            if missing > 0 and any(map(int.__gt__, placements.counts, givers)):
                favourites = favourites or placements.ring.favourites(place, self._partitions_by_slot())
                self._take(place, missing, givers, favourites, reason)
        self._chain(
            lambda: placements.counts[place] < bounds.low[place],
            lambda: [node for node in range(placements.live) if placements.counts[node] > bounds.low[node]],
            lambda node: node == place,
            reason,
        )

    def _redirect(self, place: int, full: int, whole_fair: Sequence[int], reason: str) -> None:
        """Redirects replicas that have to be copied anyway."""
        placements, counts = self._placements, self._placements.counts
        for partition, giver in list(placements.fresh):
            if counts[place] >= full:
                return
            if counts[giver] > whole_fair[giver] and placements.may(partition, giver, place):
                placements.move(partition, giver, place, reason)

    def _take(self, place: int, missing: int, givers: list[int], favourites: list[int], reason: str) -> None:
        placements, counts, fair = self._placements, self._placements.counts, self._placements.bounds.fair
        by_slot = self._partitions_by_slot()
        for slot in favourites:
            for partition in by_slot[slot]:
                replicas = placements.replicas[partition]
                rich = [replica for replica in replicas if counts[replica] > givers[replica]]
                if not rich or place in replicas:
                    continue
                rich.sort(key=lambda node: fair[node] - counts[node])
                giver = next((node for node in rich if placements.may(partition, node, place)), None)
                if giver is None:
                    continue
                if self.spent:
                    return
                placements.move(partition, giver, place, reason)
                missing -= 1
                if missing == 0:
                    return

    def _push(self, place: int, held: Iterable[int]) -> None:
        placements, counts, bounds = self._placements, self._placements.counts, self._placements.bounds
        if all(map(int.__ge__, counts, bounds.high)):
            return
        # Moved replicas come first, because they need no further copy.
        for partition in sorted(held, key=lambda candidate: (candidate, place) not in placements.fresh):
            if counts[place] <= bounds.high[place] or self.spent:
                return
            if place not in placements.replicas[partition]:
                continue
            others = [node for node in placements.replicas[partition] if node != place]
            coming = placements.home(placements.slots[partition], others, placements.portion(len(others) + 1))
            if coming is not None and counts[coming] < bounds.high[coming]:
                placements.move(partition, place, coming, OVER)
        self._chain(
            lambda: counts[place] > bounds.high[place],
            lambda: [place],
            lambda node: counts[node] < bounds.high[node],
            OVER,
        )

    def _chain(
        self, needed: Callable[[], bool], sources: Callable[[], list[int]], wanted: Callable[[int], bool], reason: str
    ) -> None:
        placements = self._placements
        held: dict[int, list[int]] = {}

        def edges(giver: int) -> Iterator[tuple[int, int]]:
            for partition in held[giver]:
                for taker in range(placements.live):
                    if placements.may(partition, giver, taker):
                        yield partition, taker

        while needed() and not self.spent and self._effort > 0:
            self._effort -= len(placements.replicas)
            held = placements.holdings(set(range(len(placements.ids))))
            path = self._path(sources(), wanted, edges)
            if not path or not self._affords(len(path)):
                return
            for partition, giver, taker in reversed(path):
                if giver in placements.replicas[partition] and placements.may(partition, giver, taker):
                    placements.move(partition, giver, taker, reason)

    def _partitions_by_slot(self) -> dict[int, list[int]]:
        if self._by_slot is None:
            self._by_slot = {}
            for partition, slot in enumerate(self._placements.slots):
                self._by_slot.setdefault(slot, []).append(partition)
        return self._by_slot

    def _affords(self, moves: int) -> bool:
        return self._budget is None or self._placements.moved + moves <= self._budget

    # -- leaders

    def _hand_over(self, place: int, held: Sequence[int]) -> None:
        placements, leads, bounds = self._placements, self._placements.leads, self._placements.lead_bounds
        for room in (bounds.tight, bounds.high):
            for partition in held:
                if leads[place] <= bounds.high[place]:
                    return
                first, *others = placements.replicas[partition]
                roomy = [node for node in others if leads[node] < room[node]]
                if first == place and roomy:
                    placements.lead(partition, min(roomy, key=lambda node: leads[node] - bounds.fair[node]), LEADS_OVER)

    def _take_over(self, place: int, held: Sequence[int]) -> None:
        placements, leads, bounds = self._placements, self._placements.leads, self._placements.lead_bounds
        fair = [whole(share) for share in bounds.fair]
        for givers, enough in ((bounds.high, fair[place]), (fair, fair[place]), (bounds.low, bounds.low[place])):
            for partition in held:
                if leads[place] >= enough:
                    break
                first = placements.replicas[partition][0]
                if first != place and leads[first] > givers[first]:
                    placements.lead(partition, place, LEADS_UNDER)

    def _chain_leaders(self) -> None:
        placements, leads, bounds = self._placements, self._placements.leads, self._placements.lead_bounds
        led: list[set[int]] = []

        def edges(giver: int) -> Iterator[tuple[int, int]]:
            for partition in sorted(led[giver]):
                for taker in placements.replicas[partition][1:]:
                    yield partition, taker

        while self._effort > 0:
            over = [place for place, lead in enumerate(leads) if lead > bounds.high[place]]
            under = {place for place in range(placements.live) if leads[place] < bounds.low[place]}
            if not over and not under:
                return
            if not led:
                led = [set() for _ in placements.ids]
                for partition, replicas in enumerate(placements.replicas):
                    led[replicas[0]].add(partition)
            path = self._leader_path(over, under, bounds, edges)
            if not path:
                return
            for partition, giver, taker in path:
                placements.lead(partition, taker, LEADS_OVER if over else LEADS_UNDER)
                led[giver].discard(partition)
                led[taker].add(partition)

    def _trade_leader(self) -> bool:
        """Moves a leader that reordering cannot move, in exchange for a follower replica if necessary."""
        placements, leads, bounds = self._placements, self._placements.leads, self._placements.lead_bounds
        places = sorted(range(placements.live), key=lambda place: leads[place] - bounds.fair[place])
        givers = [place for place in reversed(places) if leads[place] > bounds.high[place]]
        takers = [place for place in places if leads[place] < bounds.high[place]]
        if not givers:
            givers = [place for place in reversed(places) if leads[place] > bounds.low[place]]
            takers = [place for place in places if leads[place] < bounds.low[place]]
        if not givers or not takers:
            return False
        self._effort -= len(placements.replicas)
        held = placements.holdings({*givers, *takers})
        return any(self._trade(giver, taker, held) for giver in givers for taker in takers if giver != taker)

    def _trade(self, giver: int, taker: int, held: dict[int, list[int]]) -> bool:
        placements, counts, bounds = self._placements, self._placements.counts, self._placements.bounds
        one_way = counts[taker] < bounds.high[taker] and counts[giver] > bounds.low[giver]
        for offered in held[giver]:
            self._effort -= 1
            if placements.replicas[offered][0] != giver or not placements.may(offered, giver, taker):
                continue
            if one_way:
                placements.move(offered, giver, taker, LEADS_OVER)
                return True
            for returned in held[taker] if self._affords(2) else ():
                self._effort -= 1
                if placements.replicas[returned][0] != taker and placements.may(returned, taker, giver):
                    placements.move(offered, giver, taker, LEADS_OVER)
                    placements.move(returned, taker, giver, LEADS_OVER)
                    return True
            if self._effort <= 0:
                return False
        return False

    def _leader_path(
        self, over: list[int], under: set[int], bounds: Bounds, edges: _Edges
    ) -> list[tuple[int, int, int]]:
        leads, live = self._placements.leads, self._placements.live
        if over:
            path = self._path(over, lambda node: node < live and leads[node] < bounds.high[node], edges)
            if path:
                return path
        givers = [place for place in range(live) if leads[place] > bounds.low[place]]
        return self._path(givers, under.__contains__, edges) if under else []

    def _path(self, sources: Iterable[int], wanted: Callable[[int], bool], edges: _Edges) -> list[tuple[int, int, int]]:
        """Finds a shortest path from a source to a wanted broker, as (partition, giver, taker) steps from the
        source.
        """
        reached: dict[int, tuple[int, int] | None] = dict.fromkeys(sources)
        waiting = deque(reached)
        while waiting:
            giver = waiting.popleft()
            for partition, taker in edges(giver):
                self._effort -= 1
                if self._effort <= 0:
                    return []
                if taker in reached:
                    continue
                reached[taker] = (partition, giver)
                if not wanted(taker):
                    waiting.append(taker)
                    continue
                path = []
                step = reached[taker]
                while step is not None:
                    path.append((step[0], step[1], taker))
                    taker = step[1]
                    step = reached[taker]
                return path[::-1]
        return []
