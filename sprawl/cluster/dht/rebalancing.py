"""Moves replicas and leaders toward their fair shares, with as few moves as possible.

A broker below its lower bound takes replicas from the brokers furthest above their fair shares, and one above its upper
bound gives some away. A broker takes the partitions for which the ring ranks it highest. If no single move helps, a
chain of moves along a shortest path is used. The search stops after `_MAX_SEARCH_STEPS` steps.

Leaders are balanced in the same way, by reordering replicas for as long as that helps.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from sprawl.cluster.dht.placements import Bounds, Placements, floor_share

NODE_JOINED: Final = "node joined"
TOO_MANY_REPLICAS: Final = "over its share"
TOO_FEW_REPLICAS: Final = "under its share"
TOO_MANY_LEADERS: Final = "leads over its share"
TOO_FEW_LEADERS: Final = "leads under its share"

_MAX_SEARCH_STEPS: Final = 500_000  # partitions and moves examined, about a second
_Edges = Callable[[int], Iterator[tuple[int, int]]]


class Rebalancing:
    def __init__(self, placements: Placements, budget: int | None = None) -> None:
        self._placements: Final = placements
        self._budget: Final = budget
        self._steps_left = _MAX_SEARCH_STEPS
        self._by_slot: dict[int, list[int]] | None = None

    @property
    def is_budget_spent(self) -> bool:
        return not self._within_budget(1)

    def replicas(self) -> None:
        """Brings every broker's replica count within its bounds."""
        placements = self._placements
        counts = placements.counts
        bounds = placements.bounds
        while not self.is_budget_spent:
            before = placements.changes
            for broker in range(placements.live):
                if counts[broker] < bounds.low[broker]:
                    self._fill(broker)

            overloaded = {broker for broker, count in enumerate(counts) if count > bounds.high[broker]}
            if overloaded:
                hosted = placements.partitions_by_broker(overloaded)
                for broker in sorted(overloaded):
                    self._shed(broker, hosted[broker])

            if placements.changes == before:
                return

    def leaders(self) -> None:
        """Brings every broker's leader count within its bounds, moving replicas only if reordering is not enough."""
        placements = self._placements
        leader_counts = placements.leader_counts
        bounds = placements.leader_bounds
        overloaded = {broker for broker, count in enumerate(leader_counts) if count > bounds.high[broker]}
        underloaded = {broker for broker in range(placements.live) if leader_counts[broker] < bounds.low[broker]}
        if not overloaded and not underloaded:
            return

        hosted = placements.partitions_by_broker(overloaded | underloaded)
        for broker in sorted(overloaded):
            self._shed_leaders(broker, hosted[broker])
        for broker in sorted(underloaded):
            self._gain_leaders(broker, hosted[broker])

        self._move_leaders_along_paths()
        while not self.is_budget_spent and self._steps_left > 0 and self._trade_leader():
            pass

    # -- replicas

    def _fill(self, broker: int) -> None:
        """Fills an empty broker to its fair share, and any other to its lower bound.

        It takes replicas from brokers above their upper bounds first, then from those above their fair shares, and from
        others only to reach the lower bound.
        """
        placements = self._placements
        bounds = self._placements.bounds
        reason = TOO_FEW_REPLICAS if placements.counts[broker] else NODE_JOINED
        fair_counts = [floor_share(share) for share in bounds.fair]
        fair_count = min(fair_counts[broker], bounds.target[broker])
        goal = bounds.low[broker] if placements.counts[broker] else fair_count
        self._redirect(broker, fair_count, fair_counts, reason)

        preferred_slots: list[int] = []
        passes = ((bounds.high, goal), (fair_counts, goal), (bounds.low, bounds.low[broker]))
        for donor_limits, required in passes:
            missing = required - placements.counts[broker]
            if missing > 0 and any(map(int.__gt__, placements.counts, donor_limits, strict=False)):
                preferred_slots = preferred_slots or placements.ring.preferred_slots(broker, self._partitions_by_slot())
                self._take_replicas(broker, missing, donor_limits, preferred_slots, reason)

        self._move_along_paths(
            lambda: placements.counts[broker] < bounds.low[broker],
            lambda: [node for node in range(placements.live) if placements.counts[node] > bounds.low[node]],
            lambda node: node == broker,
            reason,
        )

    def _redirect(self, broker: int, fair_count: int, fair_counts: Sequence[int], reason: str) -> None:
        """Fills a broker with replicas that are already being moved, which needs no additional copy."""
        placements = self._placements
        counts = self._placements.counts
        for partition, donor in list(placements.moved_replicas):
            if counts[broker] >= fair_count:
                return
            if counts[donor] > fair_counts[donor] and placements.can_move(partition, donor, broker):
                placements.move(partition, donor, broker, reason)

    def _take_replicas(
        self, broker: int, missing: int, donor_limits: list[int], preferred_slots: list[int], reason: str
    ) -> None:
        placements = self._placements
        counts = self._placements.counts
        fair = self._placements.bounds.fair
        by_slot = self._partitions_by_slot()

        for slot in preferred_slots:
            for partition in by_slot[slot]:
                replicas = placements.replicas[partition]
                donors = [replica for replica in replicas if counts[replica] > donor_limits[replica]]
                if not donors or broker in replicas:
                    continue

                donors.sort(key=lambda node: fair[node] - counts[node])
                donor = next((node for node in donors if placements.can_move(partition, node, broker)), None)
                if donor is None:
                    continue
                if self.is_budget_spent:
                    return

                placements.move(partition, donor, broker, reason)
                missing -= 1
                if missing == 0:
                    return

    def _shed(self, broker: int, hosted: Iterable[int]) -> None:
        """Moves replicas off a broker until it is within its upper bound."""
        placements = self._placements
        counts = self._placements.counts
        bounds = self._placements.bounds
        if all(map(int.__ge__, counts, bounds.high, strict=False)):
            return

        # Moved replicas come first, because they need no further copy.
        for partition in sorted(hosted, key=lambda candidate: (candidate, broker) not in placements.moved_replicas):
            if counts[broker] <= bounds.high[broker] or self.is_budget_spent:
                return
            if broker not in placements.replicas[partition]:
                continue

            others = [node for node in placements.replicas[partition] if node != broker]
            destination = placements.choose_broker(
                placements.slots[partition], others, placements.shares_for(len(others) + 1)
            )
            if destination is not None and counts[destination] < bounds.high[destination]:
                placements.move(partition, broker, destination, TOO_MANY_REPLICAS)

        self._move_along_paths(
            lambda: counts[broker] > bounds.high[broker],
            lambda: [broker],
            lambda node: counts[node] < bounds.high[node],
            TOO_MANY_REPLICAS,
        )

    def _move_along_paths(
        self,
        needed: Callable[[], bool],
        sources: Callable[[], list[int]],
        is_destination: Callable[[int], bool],
        reason: str,
    ) -> None:
        """Moves replicas along shortest paths while `needed` returns True, for cases where no single move helps."""
        placements = self._placements
        hosted: dict[int, list[int]] = {}

        def edges(donor: int) -> Iterator[tuple[int, int]]:
            for partition in hosted[donor]:
                for recipient in range(placements.live):
                    if placements.can_move(partition, donor, recipient):
                        yield partition, recipient

        while needed() and not self.is_budget_spent and self._steps_left > 0:
            self._steps_left -= len(placements.replicas)
            hosted = placements.partitions_by_broker(set(range(len(placements.ids))))
            path = self._shortest_path(sources(), is_destination, edges)
            if not path or not self._within_budget(len(path)):
                return

            for partition, donor, recipient in reversed(path):
                if donor in placements.replicas[partition] and placements.can_move(partition, donor, recipient):
                    placements.move(partition, donor, recipient, reason)

    def _partitions_by_slot(self) -> dict[int, list[int]]:
        if self._by_slot is None:
            self._by_slot = {}
            for partition, slot in enumerate(self._placements.slots):
                self._by_slot.setdefault(slot, []).append(partition)
        return self._by_slot

    def _within_budget(self, moves: int) -> bool:
        return self._budget is None or self._placements.moved + moves <= self._budget

    # -- leaders

    def _shed_leaders(self, broker: int, hosted: Sequence[int]) -> None:
        placements = self._placements
        leader_counts = self._placements.leader_counts
        bounds = self._placements.leader_bounds

        for limits in (bounds.target, bounds.high):
            for partition in hosted:
                if leader_counts[broker] <= bounds.high[broker]:
                    return
                leader, *others = placements.replicas[partition]
                eligible = [node for node in others if leader_counts[node] < limits[node]]
                if leader == broker and eligible:
                    successor = min(eligible, key=lambda node: leader_counts[node] - bounds.fair[node])
                    placements.set_leader(partition, successor, TOO_MANY_LEADERS)

    def _gain_leaders(self, broker: int, hosted: Sequence[int]) -> None:
        placements = self._placements
        leader_counts = self._placements.leader_counts
        bounds = self._placements.leader_bounds
        fair = [floor_share(share) for share in bounds.fair]

        passes = ((bounds.high, fair[broker]), (fair, fair[broker]), (bounds.low, bounds.low[broker]))
        for donor_limits, goal in passes:
            for partition in hosted:
                if leader_counts[broker] >= goal:
                    break
                leader = placements.replicas[partition][0]
                if leader != broker and leader_counts[leader] > donor_limits[leader]:
                    placements.set_leader(partition, broker, TOO_FEW_LEADERS)

    def _move_leaders_along_paths(self) -> None:
        placements = self._placements
        leader_counts = self._placements.leader_counts
        bounds = self._placements.leader_bounds
        partitions_by_leader: list[set[int]] = []

        def edges(donor: int) -> Iterator[tuple[int, int]]:
            for partition in sorted(partitions_by_leader[donor]):
                for recipient in placements.replicas[partition][1:]:
                    yield partition, recipient

        while self._steps_left > 0:
            overloaded = [broker for broker, count in enumerate(leader_counts) if count > bounds.high[broker]]
            underloaded = {broker for broker in range(placements.live) if leader_counts[broker] < bounds.low[broker]}
            if not overloaded and not underloaded:
                return

            if not partitions_by_leader:
                partitions_by_leader = [set() for _ in placements.ids]
                for partition, replicas in enumerate(placements.replicas):
                    partitions_by_leader[replicas[0]].add(partition)

            path = self._leader_path(overloaded, underloaded, bounds, edges)
            if not path:
                return
            for partition, donor, recipient in path:
                placements.set_leader(partition, recipient, TOO_MANY_LEADERS if overloaded else TOO_FEW_LEADERS)
                partitions_by_leader[donor].discard(partition)
                partitions_by_leader[recipient].add(partition)

    def _trade_leader(self) -> bool:
        """Moves a leader that reordering cannot move, in exchange for a follower replica if necessary."""
        placements = self._placements
        leader_counts = self._placements.leader_counts
        bounds = self._placements.leader_bounds

        brokers = sorted(range(placements.live), key=lambda broker: leader_counts[broker] - bounds.fair[broker])
        donors = [broker for broker in reversed(brokers) if leader_counts[broker] > bounds.high[broker]]
        recipients = [broker for broker in brokers if leader_counts[broker] < bounds.high[broker]]
        if not donors:
            donors = [broker for broker in reversed(brokers) if leader_counts[broker] > bounds.low[broker]]
            recipients = [broker for broker in brokers if leader_counts[broker] < bounds.low[broker]]
        if not donors or not recipients:
            return False

        self._steps_left -= len(placements.replicas)
        hosted = placements.partitions_by_broker({*donors, *recipients})
        return any(
            self._trade(donor, recipient, hosted) for donor in donors for recipient in recipients if donor != recipient
        )

    def _trade(self, donor: int, recipient: int, hosted: dict[int, list[int]]) -> bool:
        placements = self._placements
        counts = self._placements.counts
        bounds = self._placements.bounds
        one_way = counts[recipient] < bounds.high[recipient] and counts[donor] > bounds.low[donor]

        for offered in hosted[donor]:
            self._steps_left -= 1
            if placements.replicas[offered][0] != donor or not placements.can_move(offered, donor, recipient):
                continue
            if one_way:
                placements.move(offered, donor, recipient, TOO_MANY_LEADERS)
                return True

            for returned in hosted[recipient] if self._within_budget(2) else ():
                self._steps_left -= 1
                if placements.replicas[returned][0] != recipient and placements.can_move(returned, recipient, donor):
                    placements.move(offered, donor, recipient, TOO_MANY_LEADERS)
                    placements.move(returned, recipient, donor, TOO_MANY_LEADERS)
                    return True
            if self._steps_left <= 0:
                return False
        return False

    def _leader_path(
        self, overloaded: list[int], underloaded: set[int], bounds: Bounds, edges: _Edges
    ) -> list[tuple[int, int, int]]:
        leader_counts = self._placements.leader_counts
        live = self._placements.live
        if overloaded:
            path = self._shortest_path(
                overloaded, lambda node: node < live and leader_counts[node] < bounds.high[node], edges
            )
            if path:
                return path

        donors = [broker for broker in range(live) if leader_counts[broker] > bounds.low[broker]]
        return self._shortest_path(donors, underloaded.__contains__, edges) if underloaded else []

    def _shortest_path(
        self, sources: Iterable[int], is_destination: Callable[[int], bool], edges: _Edges
    ) -> list[tuple[int, int, int]]:
        """Finds a shortest path from a source to a destination, as (partition, donor, recipient) steps in order."""
        predecessors: dict[int, tuple[int, int] | None] = dict.fromkeys(sources)
        queue = deque(predecessors)
        while queue:
            donor = queue.popleft()
            for partition, recipient in edges(donor):
                self._steps_left -= 1
                if self._steps_left <= 0:
                    return []
                if recipient in predecessors:
                    continue

                predecessors[recipient] = (partition, donor)
                if not is_destination(recipient):
                    queue.append(recipient)
                    continue

                path = []
                step = predecessors[recipient]
                while step is not None:
                    path.append((step[0], step[1], recipient))
                    recipient = step[1]
                    step = predecessors[recipient]
                return path[::-1]
        return []
