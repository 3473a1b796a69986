"""Withholds new records while a broker's ACLs may be stale. `node/wiring/rights_feature.py` detects that state."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from sprawl.base.security.access import Principal, Requester
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.errors import ApiError, ErrorCode

OLD_RIGHTS: Final = (
    "this broker is cut off from the controller, and its ACLs may be stale: use another broker, or retry"
)


class OldRights:
    def __init__(self, needs_no_acl: Callable[[Principal], bool]) -> None:
        self.ends: dict[Partition, int] | None = None
        """The high watermarks at the time when the ACLs became stale; None while they are current."""
        self._needs_no_acl = needs_no_acl

    def begin(self, partitions: Iterable[Partition]) -> None:
        self.ends = {partition: partition.high_watermark for partition in partitions}

    def end(self) -> None:
        self.ends = None

    def apply_to(self, requester: Requester) -> bool:
        return self.ends is not None and not self._needs_no_acl(requester.principal)

    def readable_until(self, requester: Requester, partition: Partition, offset: int, until: int) -> int:
        """Shortens a read to the records that the stale ACLs cover. Raises `ApiError` if it has only newer ones."""
        if self.ends is None or offset >= until or not self.apply_to(requester):
            return until
        end = self.ends.get(partition, 0)
        if offset >= end:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, OLD_RIGHTS)
        return min(end, until)

    def check(self, requester: Requester, partition: Partition | None = None) -> None:
        """Rejects a read that cannot stop at an offset, if its partition has records past `ends`. Raises `ApiError`."""
        if self.ends is None or not self.apply_to(requester):
            return
        if partition is None or partition.high_watermark > self.ends.get(partition, 0):
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, OLD_RIGHTS)
