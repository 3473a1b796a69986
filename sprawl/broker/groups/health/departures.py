"""Distinguishes a new service that has failed from a job that has finished. Both close their consumers cleanly.

A consumer that keeps up receives each record as it arrives. If it is stopped, it commits its last records and leaves.
If it fails on a record, it leaves without committing a record that it has received.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import itemgetter
from typing import Final

from sprawl.base.contract.verdicts import MemberChangeKind
from sprawl.broker.groups.health.facts import PartitionLag
from sprawl.broker.groups.history import TopicHistory
from sprawl.broker.groups.one_off_ids import has_generated_id, is_console_name

_FINAL_COMMIT_MS: Final = 500
"""A commit this shortly before the leave is part of the close. Records past it were only fetched ahead."""
_KEPT_UP_MS: Final = 150_000
_CONNECT_TASK: Final = "connector-consumer-"
"""Start of the client ID of a sink task. A task is always a service, and commits even when it fails."""


def is_console_tool(group: str, history: TopicHistory) -> bool:
    client = "" if history.departure is None else history.departure.client
    return is_console_name(group) or is_console_name(client)


def failed_at(group: str, history: TopicHistory, lags: Sequence[PartitionLag]) -> PartitionLag | None:
    """Returns the partition with the record at which the last consumer seems to have failed, or None."""
    departure = history.departure
    if departure is None or departure.kind is not MemberChangeKind.LEFT or history.has_moved:
        return None
    next_records = [(time_ms, lag) for lag in lags if (time_ms := _next_record_ms(lag)) is not None]
    written_ms, oldest = min(next_records, key=itemgetter(0), default=(departure.at, None))
    if written_ms >= departure.at:
        return None
    if departure.client.startswith(_CONNECT_TASK):
        return oldest
    if is_console_tool(group, history) or has_generated_id(group):
        return None
    has_kept_up = history.commits and departure.at - written_ms < _KEPT_UP_MS
    has_final_commit = any((lag.committed_ms or 0) > departure.at - _FINAL_COMMIT_MS for lag in lags)
    return oldest if has_kept_up and not has_final_commit else None


def _next_record_ms(lag: PartitionLag) -> int | None:
    record = None if lag.unread is None or lag.committed is None else lag.unread.next_record
    return None if record is None else record.time_ms
