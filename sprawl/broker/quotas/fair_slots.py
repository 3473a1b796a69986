"""Divides a fixed number of slots among users, so that one user's backlog does not delay the others."""

from __future__ import annotations

from collections import Counter


class FairSlots[Ticket]:
    """A free slot goes to the waiting user who holds the fewest, round-robin among equals. Each user's tickets are
    served in order of arrival."""

    def __init__(self, total: int, per_user: int) -> None:
        self.total = total
        self.per_user = per_user
        self._held: Counter[str] = Counter()
        self._waiting: dict[str, dict[Ticket, None]] = {}
        """Users in round-robin order, each with at least one ticket."""

    @property
    def running(self) -> int:
        return self._held.total()

    @property
    def queued(self) -> int:
        return sum(map(len, self._waiting.values()))

    def enqueue(self, user: str, ticket: Ticket) -> None:
        self._waiting.setdefault(user, {})[ticket] = None

    def withdraw(self, user: str, ticket: Ticket) -> None:
        """Removes a ticket from the queue, if it is still there."""
        tickets = self._waiting.get(user, {})
        tickets.pop(ticket, None)
        if not tickets:
            self._waiting.pop(user, None)

    def grant(self) -> tuple[str, Ticket] | None:
        """Assigns one slot and returns its holder, or None if no waiting user is eligible."""
        if self.running >= self.total:
            return None
        eligible = (user for user in self._waiting if self._held[user] < self.per_user)
        user = min(eligible, key=self._held.__getitem__, default=None)
        if user is None:
            return None
        ticket = next(iter(self._waiting[user]))
        self.withdraw(user, ticket)
        self._held[user] += 1
        self._move_to_back(user)
        return user, ticket

    def release(self, user: str) -> None:
        assert self._held[user] > 0, "only the holder releases a slot"
        self._held -= Counter([user])
        self._move_to_back(user)

    def _move_to_back(self, user: str) -> None:
        if user in self._waiting:
            self._waiting[user] = self._waiting.pop(user)
