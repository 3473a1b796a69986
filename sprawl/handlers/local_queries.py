"""Answers questions that only one node can, for the HTTP API and the monitoring of other nodes.

The answers are JSON. A node that does not know the answer returns Kafka's error for the wrong node.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

from sprawl.groups.coordinator import GroupCoordinator
from sprawl.groups.rebalance_history import Rebalance, RebalanceMember
from sprawl.reporting.history import NodeHistory
from sprawl.runtime.turns import InThread
from sprawl.security.access import (
    CLUSTER,
    Authorizer,
    Operation,
    Requester,
    check_access,
    group,
    topic,
)
from sprawl.share.share_partition import DeliverySummary
from sprawl.share.share_partitions import SharePartitions

if TYPE_CHECKING:
    from sprawl.share.waiting_records import WaitingRecord

REBALANCES: Final = "rebalances"
REBALANCE_NOW: Final = "rebalance"
BEFORE_SEEK: Final = "before-seek"
DELIVERIES: Final = "deliveries"
WAITING: Final = "waiting"
TRAFFIC: Final = "traffic"
LAGS: Final = "lags"
LAG_HISTORY: Final = "lag-history"
LAG_SECONDS: Final = "lag-seconds"
LOAD: Final = "load"
BACKUP: Final = "backup"
DISK: Final = "disk"


class LocalQueries:
    """Rebalances of groups that this node coordinates, segments of partitions that it leads, and deliveries to share
    groups from these partitions.
    """

    def __init__(
        self,
        coordinator: GroupCoordinator,
        shares: SharePartitions,
        authorizer: Authorizer,
        audit: Callable[[str, str, str], None],
        in_thread: InThread,
    ) -> None:
        """`tiered`: what the cloud has of a partition, in order. `audit` gets kind, subject and reason of an act."""
        self._audit = audit
        self._coordinator = coordinator
        self._shares = shares
        self._in_thread = in_thread
        self._authorizer = authorizer

    async def rebalances(self, requester: Requester, given: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Raises `ApiError`."""
        name = str(given["group"])
        check_access(self._authorizer, requester, Operation.DESCRIBE, group(name))
        return [_rebalance(rebalance) for rebalance in self._coordinator.classic_group(name).rebalance_history.past]

    async def rebalance(self, requester: Requester, arguments: Mapping[str, Any]) -> None:
        """Needs the right that LeaveGroup needs. Raises `ApiError`."""
        name, member = str(arguments["group"]), arguments["member"]
        check_access(self._authorizer, requester, Operation.READ, group(name))
        await self._coordinator.rebalance(name, member)
        removed = "" if member is None else f", and removed member {member}"
        self._audit("group-rebalanced", f"group {name}", f"{requester.principal} asked for a rebalance{removed}")

    async def before_seek(self, requester: Requester, fields: Mapping[str, Any]) -> list[tuple[str, int, int]]:
        """Returns topic id, partition and offset before the group's last seek; -1: none. Raises `ApiError`."""
        name = str(fields["group"])
        check_access(self._authorizer, requester, Operation.DESCRIBE, group(name))
        saved = self._coordinator.before_seek(name)
        return [(str(place.topic_id), place.partition, former.offset) for place, former in saved.items()]

    async def deliveries(self, requester: Requester, given: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Returns the share partitions of a group that this node serves. Raises `ApiError`."""
        name = str(given["group"])
        check_access(self._authorizer, requester, Operation.DESCRIBE, group(name))
        return [
            _delivered(topic_name, index, summary)
            for group_id, topic_name, index, summary in self._shares.summaries()
            if group_id == name
        ]

    async def waiting(self, requester: Requester, given: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Returns records of a share group that wait. Needs the right to read the topics, because it tells the keys.

        Raises `ApiError`.
        """
        name, records = str(given["group"]), []
        check_access(self._authorizer, requester, Operation.DESCRIBE, group(name))
        for share in self._shares.of_group(name):
            topic_name = share.partition.topic
            check_access(self._authorizer, requester, Operation.READ, topic(topic_name))
            place = {"topic": topic_name, "partition": share.partition.index}
            records += [
                {**place, **_waiting(record)} for record in await share.waiting(int(given["most"]), self._in_thread)
            ]
        return records


def _waiting(record: WaitingRecord) -> dict[str, Any]:
    return {
        "offset": record.offset,
        "key": None if record.key is None else record.key.decode(errors="backslashreplace"),
        "written": record.written_ms,
        "reason": str(record.reason),
        "deliveries": record.deliveries,
        "pause_seconds": record.pause_seconds,
        "behind": record.behind,
        "member": record.member_id,
        "held_seconds": record.held_seconds,
    }


def _rebalance(rebalance: Rebalance) -> dict[str, Any]:
    return {
        "id": rebalance.generation,
        "began": rebalance.began_ms,
        "took_ms": rebalance.took_ms,
        "outcome": str(rebalance.outcome),
        "reason": rebalance.reason,
        "members": rebalance.members,
        "joined": rebalance.joined,
        "left": rebalance.left,
        "who_joined": [_party(who) for who in rebalance.who_joined],
        "who_left": [_party(who) for who in rebalance.who_left],
    }


def _party(who: RebalanceMember) -> dict[str, str]:
    return {"id": who.member_id, "client_id": who.client_id, "host": who.host}


def _delivered(topic_name: str, index: int, summary: DeliverySummary) -> dict[str, Any]:
    oldest_ms = summary.oldest_lock_ms
    return {
        "topic": topic_name,
        "partition": index,
        "locked": summary.locked,
        "oldest_lock_seconds": None if oldest_ms is None else oldest_ms / 1000,
        "deliveries": [{"count": count, "records": records} for count, records in summary.by_count.items()],
    }


class HistoryQueries:
    """Recent traffic and load of this node, and the lag of the groups that it coordinates."""

    def __init__(self, history: NodeHistory, authorizer: Authorizer, node_id: int, now: Callable[[], float]) -> None:
        """`now` returns monotonic time in seconds."""
        self._node_id = node_id
        self._now = now
        self._history = history
        self._authorizer = authorizer

    async def traffic(self, requester: Requester, given: Mapping[str, Any]) -> list[Any]:
        """Returns bytes in, bytes out and records in per second between the given times. Raises `ApiError`."""
        name = given["topic"]
        resource = CLUSTER if name is None else topic(str(name))
        check_access(self._authorizer, requester, Operation.DESCRIBE, resource)
        return self._history.rates(name, given["times"])

    async def lags(self, requester: Requester, given: Mapping[str, Any]) -> list[Any]:
        """Returns group, records and seconds of the groups that the requester may describe.

        Nodes of this version also ask for the number of partitions whose lag is unknown.
        """
        with_unknown = given.get("with_unknown", False)
        return [
            (name, lag.records, lag.seconds, lag.unknown) if with_unknown else (name, lag.records, lag.seconds or 0.0)
            for name, lag in self._history.lags.items()
            if self._authorizer.authorize(requester, Operation.DESCRIBE, group(name), quiet=True)
        ]

    async def lag_history(self, requester: Requester, given: Mapping[str, Any]) -> list[Any]:
        """Returns time, records and seconds. Raises `ApiError`."""
        return self._history.lag_of(self._described_group(requester, given))

    async def lag_seconds(self, requester: Requester, given: Mapping[str, Any]) -> list[Any]:
        """Returns topic, partition and seconds of a group. Raises `ApiError`."""
        lags = self._history.lag_seconds.get(self._described_group(requester, given), {})
        return [(topic, partition, seconds) for (topic, partition), seconds in lags.items()]

    async def load(self, requester: Requester, _: Mapping[str, Any]) -> dict[str, Any] | None:
        """Returns the fields of `NodeLoad`; None if nothing watches this node. Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        load = self._history.load
        return None if load is None else asdict(load)

    def _described_group(self, requester: Requester, arguments: Mapping[str, Any]) -> str:
        """Returns the name of the given group. Raises `ApiError` if the requester may not describe it."""
        name = str(arguments["group"])
        check_access(self._authorizer, requester, Operation.DESCRIBE, group(name))
        return name
