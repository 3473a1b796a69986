"""Changes the quorum's voters, one at a time, on an operator's request (KIP-853) or automatically.

The cluster keeps 1, 3 or 5 voters, as many as its brokers allow, spread over racks and hosts (`next_voters`). An
operator's choice takes precedence for as long as the same broker is the controller: a removed voter is not added again,
and an added voter stays.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from sprawl.base.runtime import Clock
from sprawl.cluster.metadata.addresses import peer_address
from sprawl.cluster.metadata.image import BrokerImage
from sprawl.cluster.metadata.machines import BrokerMachine, failure_domain_counts, machine_of
from sprawl.cluster.metadata.voters import Address, ReplicaKey, Voters
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.cluster.raft.quorum import MetadataQuorum  # commands need only `next_voters`

log = logging.getLogger(__name__)

_CAUGHT_UP_WITHIN: Final = 1.0
"""A replica may become a voter if it was caught up within this many seconds."""
_CHANGE_TIMEOUT: Final = 5.0
_HANDOVER_SECONDS: Final = 2.0
_RECHECK_SECONDS: Final = 0.1
_MIN_VOTERS: Final = 3
"""Minimum number of voters, once the cluster has had that many brokers."""


class VoterChanges:
    def __init__(self, quorum: MetadataQuorum, clock: Clock, *, grace: float, maximum: int) -> None:
        """Maintains up to `maximum` voters, and waits `grace` seconds for an offline voter."""
        self._quorum = quorum
        self._clock = clock
        self._grace = grace
        self._maximum = maximum
        self._offline_since: dict[int, float] = {}
        """Time since which a node has been fenced or unknown to this controller."""
        self._added_by_operator: set[ReplicaKey] = set()
        self._removed_by_operator: set[ReplicaKey] = set()

    # -- operator requests --------------------------------------------------------------------------------------

    async def add(self, key: ReplicaKey, address: Address | None, timeout: float, *, wait: bool = True) -> None:
        """Adds a voter once it has caught up. With `wait`, it also waits for the commit. Raises `ApiError`."""
        self._check_leading()
        existing = self._quorum.voters.key_of(key.node_id)
        if existing is not None:
            raise ApiError(ErrorCode.DUPLICATE_VOTER, f"{existing} is already a voter.")
        deadline = self._clock.monotonic() + timeout
        while not self._quorum.has_caught_up(key, _CAUGHT_UP_WITHIN):
            if self._clock.monotonic() >= deadline:
                message = f"{key} did not catch up with the metadata log within {timeout:g} s."
                raise ApiError(ErrorCode.REQUEST_TIMED_OUT, message)
            await sleep(_RECHECK_SECONDS)
            self._check_leading()
        if self._quorum.voters.key_of(key.node_id) is not None:
            raise ApiError(ErrorCode.DUPLICATE_VOTER, f"{key} has become a voter in the meantime.")
        broker = self._quorum.image.brokers.get(key.node_id)
        registered_address = peer_address(broker) if broker is not None else address
        self._added_by_operator.add(key)
        self._removed_by_operator.discard(key)
        changing = self._change(self._quorum.voters.with_voter(key, registered_address or address), timeout)
        if wait:
            await changing
        else:
            task = asyncio.create_task(changing, name="add a voter")
            task.add_done_callback(_log_failure)
            await sleep(0)

    async def remove(self, key: ReplicaKey) -> None:
        """Removes a voter, and waits for the commit. Raises `ApiError`."""
        self._check_leading()
        if key not in self._quorum.voters:
            raise ApiError(ErrorCode.VOTER_NOT_FOUND, f"{key} is not a voter.")
        if len(self._quorum.voters) == 1:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"{key} is the only voter: add another one first.")
        self._removed_by_operator.add(key)
        self._added_by_operator.discard(key)
        await self._change(self._quorum.voters.without(key), _CHANGE_TIMEOUT)

    async def update(self, key: ReplicaKey, epoch: int, address: Address | None) -> None:
        """Updates a voter's address. Raises `ApiError`."""
        self._check_leading()
        if epoch != self._quorum.epoch:
            code = ErrorCode.FENCED_LEADER_EPOCH if epoch < self._quorum.epoch else ErrorCode.UNKNOWN_LEADER_EPOCH
            raise ApiError(code, f"The quorum is in epoch {self._quorum.epoch}, but the request has epoch {epoch}.")
        if key not in self._quorum.voters:
            raise ApiError(ErrorCode.VOTER_NOT_FOUND, f"{key} is not a voter.")
        if address is None:
            raise ApiError(ErrorCode.INVALID_REQUEST, "A voter needs an address.")
        if address != self._quorum.voters.address_of(key.node_id):
            await self._change(self._quorum.voters.with_voter(key, address), _CHANGE_TIMEOUT)

    # -- automatic changes --------------------------------------------------------------------------------------

    async def reconcile(self) -> None:
        """Replaces lost or co-located voters, and adds new brokers as voters, one change at a time."""
        quorum, now = self._quorum, self._clock.monotonic()
        brokers = quorum.image.brokers
        self._offline_since = {
            node_id: self._offline_since.get(node_id, now)
            for node_id in {*brokers, *quorum.voters.ids}
            if node_id not in brokers or brokers[node_id].fenced
        }
        if not quorum.voters_settled:
            return
        wanted = self._next_voters(lambda key: quorum.has_caught_up(key, _CAUGHT_UP_WITHIN))
        if wanted is None:
            return
        try:
            await self._change(wanted, _CHANGE_TIMEOUT)
        except ApiError as problem:
            log.warning("cannot change the voters, retrying: %s", problem)

    def _next_voters(self, caught_up: Callable[[ReplicaKey], bool]) -> Voters | None:
        quorum, now = self._quorum, self._clock.monotonic()
        return next_voters(
            quorum.voters,
            quorum.image.brokers.values(),
            quorum.me,
            caught_up=lambda key: key not in self._removed_by_operator and caught_up(key),
            gone=lambda node_id: now - self._offline_since.get(node_id, now) > self._grace,
            limit=self._maximum,
            keep=self._added_by_operator,
        )

    async def hand_over(self, node_id: int) -> None:
        """Replaces a stopping broker as a voter. Returns once that is committed, or cannot be done soon.

        Waits for a moment until a successor has caught up, because other nodes must first find a new controller.
        """
        quorum, retry_until = self._quorum, self._clock.monotonic() + _CAUGHT_UP_WITHIN
        with suppress(TimeoutError):
            async with asyncio.timeout(_HANDOVER_SECONDS):
                while quorum.leading and any(
                    voter.node_id == node_id for voter in stopping_voters(quorum.voters, quorum.image.brokers.values())
                ):
                    before = quorum.voters
                    await self.reconcile()
                    may_wait = self._clock.monotonic() < retry_until
                    awaits_successor = may_wait and self._next_voters(lambda _: True) is not None
                    if quorum.voters_settled and quorum.voters == before and not awaits_successor:
                        return
                    await sleep(_RECHECK_SECONDS)

    def forget(self) -> None:
        """Discards the operator's choices when the controller changes."""
        self._added_by_operator.clear()
        self._removed_by_operator.clear()

    # -- helpers ------------------------------------------------------------------------------------------------

    async def _change(self, voters: Voters, timeout: float) -> None:
        log.info("changing the voters of the metadata quorum from %s to %s", self._quorum.voters, voters)
        try:
            async with asyncio.timeout(timeout):
                await self._quorum.change_voters(voters)
        except TimeoutError:
            raise ApiError(
                ErrorCode.REQUEST_TIMED_OUT,
                "A majority did not accept the new voters in time: check `quorum describe` and retry.",
            ) from None

    def _check_leading(self) -> None:
        if not self._quorum.leading:
            raise ApiError(ErrorCode.NOT_CONTROLLER, "This broker is not the controller.")


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and task.exception() is not None:
        log.warning("cannot change the voters: %s", task.exception())


def wanted_size(brokers: int, limit: int) -> int:
    """Returns the largest of 1, 3 and 5 that exceeds neither `brokers` nor `limit`."""
    return max(size for size in (1, 3, 5) if size == 1 or size <= min(brokers, limit))


def next_voters(
    voters: Voters,
    brokers: Iterable[BrokerImage],
    me: ReplicaKey,
    *,
    caught_up: Callable[[ReplicaKey], bool],
    gone: Callable[[int], bool],
    limit: int,
    keep: Collection[ReplicaKey] = (),
) -> Voters | None:
    """Returns the next set of voters, at most one step from the present one (KIP-853).

    None if no change is needed, or if nothing can be done for now.

    A node that stops in an orderly way gives its vote to another one, so that several nodes may stop one after the
    other. It keeps its vote if there is no other one, because it is expected back. Nodes of its own machine come last,
    because they may stop next.

    Voters that share a rack or a host are replaced by brokers elsewhere, while all voters are healthy.

    A replacement is added before the lost voter is removed: with four voters of which three are online, as many may
    fail as before. Only a node that returned with another disk is removed first, because a node votes once.

    Lost voters without a replacement may be removed if three remain. Three voters stay three even if one is lost: two
    would not tolerate more failures, and a single voter's decisions are on one disk only. No other voter is removed if
    the rest would need an offline one for their majority.

    `caught_up`: whether a replica of the metadata has everything. `gone`: whether a node has been away for so long that
    it is not expected back. `keep`: voters that stay while they run, also if there are too many.
    """
    registered = {broker.id: broker for broker in brokers}
    lost = sorted(key for key in voters.keys if key != me and _is_lost(key, registered, gone))
    for key in lost:
        broker = registered.get(key.node_id)
        if broker is not None and broker.active:
            return voters.without(key)  # it is back, with another disk
    supported_size = wanted_size(sum(not gone(node_id) for node_id in registered), limit)
    size = max(supported_size, min(_MIN_VOTERS, wanted_size(len(registered), limit)))
    leaving = stopping_voters(voters, registered.values()) - frozenset(lost)
    choice = _VoterChoice(voters, registered, caught_up)
    movable = voters.keys - {me, *keep}
    addition: ReplicaKey | None = None
    if len(voters) - len(lost) - len(leaving) < size:
        addition = choice.best_addition(voters.keys - {*lost, *leaving})
    elif len(voters) == size and all(map(choice.is_healthy, voters.keys - {me})):
        addition = choice.best_replacement(movable)
    if addition is not None:
        return voters.with_voter(addition, peer_address(registered[addition.node_id]))
    if len(voters) > size:
        if leaving == {me} and not lost:
            # The next leader removes it, if the others can elect one without it.
            return None if len(voters) > voters.majority else voters.without(me)
        removable = lost[:1] or leaving - {me} or movable
        if removable:
            remaining = voters.without(choice.best_removal(removable))
            return remaining if lost or _has_running_majority(remaining, registered, me) else None
    return None


def _has_running_majority(voters: Voters, registered: Mapping[int, BrokerImage], me: ReplicaKey) -> bool:
    running = {me.node_id, *(broker.id for broker in registered.values() if not broker.fenced)}
    return len(running.intersection(voters.ids)) >= voters.majority


class _VoterChoice:
    """Chooses the voters to add or remove, so that the loss of a rack or a host costs the fewest votes."""

    def __init__(
        self, voters: Voters, registered: Mapping[int, BrokerImage], caught_up: Callable[[ReplicaKey], bool]
    ) -> None:
        self._voters = voters
        self._registered = registered
        self._caught_up = caught_up
        self._machines = {broker.id: machine_of(broker) for broker in registered.values()}
        self._stopping_machines = {
            self._machines[broker.id] for broker in registered.values() if broker.shutting_down and not broker.fenced
        }

    def is_healthy(self, key: ReplicaKey) -> bool:
        broker = self._registered.get(key.node_id)
        return broker is not None and broker.active and self._caught_up(key)

    def best_addition(self, staying: Collection[ReplicaKey]) -> ReplicaKey | None:
        def rank(key: ReplicaKey) -> tuple[bool, object, ReplicaKey]:
            return self._machines[key.node_id] in self._stopping_machines, self._domain_counts([*staying, key]), key

        return min(self._candidates(self._registered), key=rank, default=None)

    def best_removal(self, removable: Iterable[ReplicaKey]) -> ReplicaKey:
        """Selects the voter to remove: an unhealthy one, then a co-located one, then the highest ID."""
        return min(
            removable,
            key=lambda key: (self.is_healthy(key), self._domain_counts(self._voters.keys - {key}), -key.node_id),
        )

    def best_replacement(self, movable: Collection[ReplicaKey]) -> ReplicaKey | None:
        """Returns the node that spreads the voters best in place of a `movable` voter; None if no node helps."""
        keys = self._voters.keys
        by_machine = Counter(self._machines_of(keys))
        by_rack = Counter(machine.rack for machine in by_machine.elements())
        rack_limit = max(by_rack.values(), default=0) - 1
        machine_limit = max(by_machine.values(), default=0) - 1
        with_room = (
            node_id
            for node_id, machine in self._machines.items()
            if by_rack[machine.rack] < rack_limit or by_machine[machine] < machine_limit
            if machine not in self._stopping_machines
        )
        swaps = [
            (self._domain_counts(keys - {old} | {new}), new) for new in self._candidates(with_room) for old in movable
        ]
        if not swaps:
            return None
        after, addition = min(swaps)
        return addition if after < self._domain_counts(keys) else None

    def _candidates(self, node_ids: Iterable[int]) -> list[ReplicaKey]:
        keys = (_key_of(self._registered[node_id]) for node_id in node_ids if self._voters.key_of(node_id) is None)
        return [key for key in keys if key is not None and self.is_healthy(key)]

    def _machines_of(self, keys: Iterable[ReplicaKey]) -> list[BrokerMachine]:
        return [self._machines[key.node_id] for key in keys if key.node_id in self._machines]

    def _domain_counts(self, keys: Iterable[ReplicaKey]) -> tuple[list[int], list[int]]:
        return failure_domain_counts(self._machines_of(keys))


def stopping_voters(voters: Voters, brokers: Iterable[BrokerImage]) -> frozenset[ReplicaKey]:
    """Returns the voters that are in controlled shutdown."""
    return voters.keys & {_key_of(broker) for broker in brokers if broker.shutting_down}


def _is_lost(key: ReplicaKey, registered: dict[int, BrokerImage], gone: Callable[[int], bool]) -> bool:
    broker = registered.get(key.node_id)
    if broker is None:
        return gone(key.node_id)
    return gone(key.node_id) or (not broker.fenced and _key_of(broker) not in (None, key))


def _key_of(broker: BrokerImage) -> ReplicaKey | None:
    return ReplicaKey(broker.id, broker.directories[0]) if broker.directories else None
