"""Finds the causes of lag that are certain, because the brokers themselves rejected or throttled the consumers."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Final

from sprawl.base.contract.client_facts import ClientFactKind, CountedFact
from sprawl.base.contract.verdicts import VerdictCause, VerdictKind
from sprawl.base.runtime.durations import duration_text
from sprawl.broker.groups.health.facts import GroupFacts

_RECENT_SECONDS: Final = 120.0
_DROPPED_SECONDS: Final = 600.0
_MIN_OCCURRENCES: Final = 3
"""Minimum number of rejections or releases to report, because any deployment causes a few."""
MANY_DROPPED: Final = 10


class KnownCauses:
    """Reads the client counters for one group and topic."""

    def __init__(self, group: str, topic: str, facts: GroupFacts, stalled_seconds: float) -> None:
        """Selects the relevant counters.

        A rejection counts until the group makes progress, because many clients stop at the first one.
        """
        self._group = group
        self._topic = topic
        self._counters = [entry for entry in facts.counters if entry.fact.topic in ("", topic)]
        self._since_progress = stalled_seconds + _RECENT_SECONDS / 4

    def _total(self, kind: ClientFactKind, seconds: float, minimum: int = 1) -> CountedFact | None:
        """Returns the latest fact of a kind, with the count of all nodes and clients."""
        entries = [entry for entry in self._counters if entry.fact.kind is kind and entry.last_seconds_ago <= seconds]
        count = sum(entry.count for entry in entries)
        if count < minimum:
            return None
        latest = min(entries, key=lambda entry: entry.last_seconds_ago)
        return CountedFact(
            latest.fact, count, max(entry.first_seconds_ago for entry in entries), latest.last_seconds_ago
        )

    @property
    def is_topic_denied(self) -> bool:
        return any(entry.fact.kind is ClientFactKind.DENIED and entry.fact.topic for entry in self._counters)

    def rejections(self) -> Iterator[VerdictCause]:
        """Yields causes that stop a consumer."""
        if denied := self._total(ClientFactKind.DENIED, self._since_progress):
            resource = f"topic {self._topic}" if denied.fact.topic else "the group"
            cause = f"cannot read {self._topic}: {denied.fact.client} was denied access to {resource} "
            cause += _format_count(denied)
            step = f"allow the client's user to read {resource} with an ACL"
            yield VerdictCause(VerdictKind.DENIED, cause, step, "sprawl-admin acl list")
        if fenced := self._total(ClientFactKind.FENCED, self._since_progress):
            cause = (
                f"had two consumers with one group.instance.id: {fenced.fact.client} was fenced {_format_count(fenced)}"
            )
            yield VerdictCause(VerdictKind.FENCED, cause, "give each consumer its own group.instance.id")
        if rejected := self._total(
            ClientFactKind.COMMIT_REFUSED, min(self._since_progress, _DROPPED_SECONDS), _MIN_OCCURRENCES
        ):
            cause = (
                f"cannot commit offsets: commits of {rejected.fact.client} were rejected {_format_count(rejected)}, "
            )
            cause += f"most recently with {rejected.fact.error}"
            step = "check the consumer's log for this error, because the consumer may reprocess records"
            yield VerdictCause(VerdictKind.COMMITS_REFUSED, cause, step)

    def slowdowns(self) -> Iterator[VerdictCause]:
        """Yields causes that slow a group down, whatever the number of its consumers."""
        if throttled := self._total(ClientFactKind.THROTTLED, _RECENT_SECONDS, _MIN_OCCURRENCES):
            cause = (
                f"is throttled by a quota: fetches of {throttled.fact.client} were delayed {_format_count(throttled)}"
            )
            step = "raise the quota. More consumers under the same quota will not help"
            yield VerdictCause(VerdictKind.THROTTLED, cause, step, "sprawl-admin quota list")
        released = self._total(ClientFactKind.RELEASED, _RECENT_SECONDS / 2, _MIN_OCCURRENCES)
        if released and released.first_seconds_ago > _RECENT_SECONDS / 2:
            cause = f"has released records of {self._topic}, or let their locks expire, {_format_count(released)}"
            step = "check the consumers' logs. If processing is slow, raise share.record.lock.duration.ms"
            yield VerdictCause(VerdictKind.RETRYING, cause, step)

    def dropped_records(self) -> tuple[VerdictCause, bool] | None:
        """Returns the records that a share group has dropped, and True if many of them have no dead letter."""
        dropped = self._total(ClientFactKind.DROPPED, _DROPPED_SECONDS)
        total = dropped or self._total(ClientFactKind.DEAD_LETTERED, _DROPPED_SECONDS, MANY_DROPPED)
        if total is None:
            return None
        records = "1 record" if total.count == 1 else f"{total.count:,} records"
        cause = f"has dropped {records} of {self._topic} in {duration_text(total.first_seconds_ago)} "
        cause += "at share.delivery.count.limit, without dead letters" if dropped else "as dead letters"
        step = "fix the consumers, and "
        step += "set errors.deadletterqueue.topic.name to keep such records" if dropped else "redrive the dead letters"
        command = shlex.join(["sprawl-admin", "config", "describe", "group", self._group])
        is_loss = dropped is not None and dropped.count >= MANY_DROPPED
        return VerdictCause(VerdictKind.RECORDS_DROPPED, cause, step, command), is_loss


def _format_count(entry: CountedFact) -> str:
    span = duration_text(entry.first_seconds_ago)
    return f"{span} ago" if entry.count == 1 else f"{entry.count:,} times in {span}"
