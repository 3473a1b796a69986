"""Detects misbehaving clients: rejected records or transactions, a new producer or connection per request, and expiring
certificates.

Only these events are counted, so a successful append costs nothing here. Clients are identified by user and host,
because many libraries add a counter to the client ID of each new producer. It has no clock and no I/O.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from sprawl.base.contract.diagnosis import Subject, SubjectType
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.producer_traffic import ProducingClient
from sprawl_protocol.errors import ApiError, ErrorCode

_WINDOW_SECONDS: Final = 300.0
_POLLS: Final = 3
"""Number of polls in the window that must see the event, so that many clients starting together are not reported."""
_MANY: Final = 600
_FLOOD: Final = 5000
"""Events in the window that count as harmful: `_MANY` if they are sustained, and `_FLOOD` even in a single burst."""
_MAX_CLIENTS: Final = 1000
_MAX_IDS: Final = 20
_LONGEST_TEXT: Final = 250
_DAY: Final = 86_400.0
_CERTIFICATE_DAYS: Final = 14.0
_STOPS_AT_A_REFUSAL: Final = "kafka-python"
"""Its default producer drops all further records after one rejection, so the broker never sees a second one."""
_NUMBER: Final = re.compile(r"(?<=-)\d+$")

_REFUSALS: Final[Mapping[ErrorCode, str]] = {
    ErrorCode.MESSAGE_TOO_LARGE: "send smaller batches, or raise max.message.bytes of the topic",
    ErrorCode.RECORD_LIST_TOO_LARGE: "send smaller batches, or raise segment.bytes of the topic",
    ErrorCode.INVALID_TIMESTAMP: "set the producer's clock, or raise message.timestamp.after.max.ms or "
    "message.timestamp.before.max.ms of the topic",
    ErrorCode.INVALID_RECORD: (
        "check the producer's error for the reason, such as a record that violates the topic's schema, or a record "
        "without a key in a compacted topic"
    ),
    ErrorCode.CORRUPT_MESSAGE: "read the producer's error, and check the producer's library and network",
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: "add an ACL that allows this user to write, or stop the producer",
    ErrorCode.POLICY_VIOLATION: "check the producer's error, and point it at another topic",
    ErrorCode.INVALID_TOPIC_EXCEPTION: "point the producer at another topic",
    ErrorCode.INVALID_REQUIRED_ACKS: "set acks to all, 1 or 0",
    ErrorCode.UNSUPPORTED_COMPRESSION_TYPE: "upgrade the producer, or change its compression.type",
}
"""The fix for each non-retriable produce error."""
_PRODUCER_REFUSALS: Final[Mapping[ErrorCode, str]] = {
    ErrorCode.PRODUCER_FENCED: (
        "give each running producer its own transactional.id. If the ID is already unique, transactions are timing "
        "out: raise the producer's transaction.timeout.ms"
    ),
    ErrorCode.INVALID_TRANSACTION_TIMEOUT: "lower the producer's transaction.timeout.ms, or raise "
    "transaction.max.timeout.ms of the brokers",
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: (
        "add an ACL that allows this user to write to its transactional ID"
    ),
    ErrorCode.GROUP_AUTHORIZATION_FAILED: "add an ACL that allows this user to read the group whose offsets it commits",
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: "add an ACL that allows this user to write to its topics",
}
"""The fix for each error with which a transaction coordinator rejects the producer itself."""


class HarmKind(StrEnum):
    """The values are labels of the metric `sprawl_harmful_clients`."""

    REFUSED = "refused"
    PRODUCERS = "producers"
    CONNECTIONS = "connections"
    CERTIFICATE = "certificate"


class Validity(NamedTuple):
    """The validity period of a certificate, in seconds since 1970."""

    begins: float
    expires: float


class _HarmKey(NamedTuple):
    kind: HarmKind
    principal: str
    host: str
    topic: str = ""
    code: ErrorCode = ErrorCode.NONE
    transactional_id: str = ""


@dataclass(slots=True)
class _HarmCounts:
    new: int = 0
    """Events since the last poll."""
    polls: deque[tuple[float, int]] = field(default_factory=deque)
    """Time and event count of each poll in the window that saw events."""
    client_ids: Counter[str] = field(default_factory=Counter)
    may_have_stopped: bool = False

    def poll(self, now: float) -> int:
        """Returns the events in the window."""
        if self.new:
            self.polls.append((now, self.new))
            self.new = 0
        while self.polls and now - self.polls[0][0] > _WINDOW_SECONDS:
            self.polls.popleft()
        return sum(count for _, count in self.polls)


@dataclass(frozen=True, slots=True)
class _SeenCertificate:
    client_id: str
    expires: float
    warns_from: float
    seen_at: float


class ClientHarm:
    def __init__(self) -> None:
        self._counts: dict[_HarmKey, _HarmCounts] = {}
        self._certificates: dict[tuple[str, str], _SeenCertificate] = {}
        """The latest certificate of each user and host that expires soon."""

    def refused(self, client: ProducingClient, topic: str, refusal: ApiError, software: str = "") -> None:
        """Counts a batch that was not appended. `software` is the name of the client's library."""
        if refusal.code in _REFUSALS:
            counts = self._count(HarmKind.REFUSED, client, topic[:_LONGEST_TEXT], refusal.code)
            counts.may_have_stopped = software == _STOPS_AT_A_REFUSAL

    def producer_refused(self, client: ProducingClient, transactional_id: str, code: ErrorCode) -> None:
        """Counts a rejected producer ID request or transaction request.

        Fencing is counted per ID, because a rolling restart fences each of a host's producers once.
        """
        if code in (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH):
            self._count(HarmKind.REFUSED, client, "", ErrorCode.PRODUCER_FENCED, transactional_id[:_LONGEST_TEXT])
        elif code in _PRODUCER_REFUSALS:
            self._count(HarmKind.REFUSED, client, "", code)

    def new_producer(self, client: ProducingClient) -> None:
        self._count(HarmKind.PRODUCERS, client)

    def disconnected(self, client: ProducingClient) -> None:
        self._count(HarmKind.CONNECTIONS, client)

    def has_certificate(self, client: ProducingClient, validity: Validity, now: float) -> None:
        """Records the certificate of a client that is connected, or just was. `now` is in seconds since 1970.

        A certificate that lives for hours is renewed automatically, so only the last fifth of its life counts.
        """
        key, expires = (str(client.principal), client.client_host), validity.expires
        warns_from = expires - min(_CERTIFICATE_DAYS * _DAY, (expires - validity.begins) / 5)
        known = self._certificates.get(key)
        if known is None and (now < warns_from or len(self._certificates) >= _MAX_CLIENTS):
            return
        if known is None or known.expires <= expires:
            self._certificates[key] = _SeenCertificate(client.client_id[:_LONGEST_TEXT], expires, warns_from, now)

    def _count(
        self,
        kind: HarmKind,
        client: ProducingClient,
        topic: str = "",
        code: ErrorCode = ErrorCode.NONE,
        transactional_id: str = "",
    ) -> _HarmCounts:
        key = _HarmKey(kind, str(client.principal), client.client_host, topic, code, transactional_id)
        counts = self._counts.pop(key, None) or _HarmCounts()
        self._counts[key] = counts
        if len(self._counts) > _MAX_CLIENTS:
            del self._counts[next(iter(self._counts))]  # the one that was quiet for the longest time
        counts.new += 1
        client_id = client.client_id[:_LONGEST_TEXT]
        if kind is not HarmKind.REFUSED:
            client_id = _NUMBER.sub("N", client_id)
        if client_id not in counts.client_ids and len(counts.client_ids) >= _MAX_IDS:
            del counts.client_ids[counts.client_ids.most_common()[-1][0]]
        counts.client_ids[client_id] += 1
        return counts

    def poll(self, now: float, wall_seconds: float) -> Mapping[HarmKind, Sequence[ActiveCondition]]:
        """Returns the harm of each kind. Call it every few seconds."""
        harm: dict[HarmKind, list[ActiveCondition]] = {kind: [] for kind in HarmKind}
        for key, counts in list(self._counts.items()):
            total = counts.poll(now)
            goes_on = len(counts.polls) >= _POLLS and (key.kind is HarmKind.REFUSED or total >= _MANY)
            is_flood = total >= _FLOOD and not key.transactional_id  # one restart fences all batches in flight
            if goes_on or is_flood or (total and counts.may_have_stopped):
                harm[key.kind].append(_condition(key, counts, total))
            elif not total:
                del self._counts[key]
        harm[HarmKind.CERTIFICATE] += self._expiring(wall_seconds)
        return harm

    def _expiring(self, now: float) -> Iterator[ActiveCondition]:
        """Yields expiring certificates. A client counts for a day after it was seen, because of nightly jobs."""
        for (principal, host), certificate in list(self._certificates.items()):
            days = (certificate.expires - now) / _DAY
            if now - certificate.seen_at > _DAY:
                del self._certificates[principal, host]
            elif now >= certificate.warns_from:
                state = f"expires in {days:.1f} days" if days > 0 else "has expired"
                cause = f"the certificate of client {certificate.client_id} ({principal} on {host}) {state}"
                subject = Subject(SubjectType.CLIENT, f"{principal} on {host}")
                yield ActiveCondition(
                    subject,
                    days,
                    cause,
                    "renew the certificate before it expires, or the client will be unable to connect",
                )


def _condition(key: _HarmKey, counts: _HarmCounts, total: int) -> ActiveCondition:
    subject = Subject(SubjectType.CLIENT, f"{key.principal} on {key.host}")
    client = f"client {counts.client_ids.most_common(1)[0][0]} ({subject.name})"
    if len(counts.client_ids) > 1:
        client += ", along with that user's other clients on the host,"
    if key.kind is HarmKind.PRODUCERS:
        cause = f"{client} has allocated {total:,} new producer IDs in 5 minutes, and brokers must keep state for each"
        return ActiveCondition(subject, total, cause, "reuse one producer for all records")
    if key.kind is HarmKind.CONNECTIONS:
        cause = f"{client} has opened and closed {total:,} connections in 5 minutes"
        return ActiveCondition(subject, total, cause, "reuse one client for all requests")
    if key.code in _PRODUCER_REFUSALS:
        return _producer_condition(key, subject, client, total)
    batches = "1 batch" if total == 1 else f"{total:,} batches"
    cause = f"{key.topic} has rejected {batches} from {client} in 5 minutes with {key.code.name}"
    if counts.may_have_stopped:
        cause += (
            f". After such an error, the default producer of {_STOPS_AT_A_REFUSAL} sends nothing until it is restarted"
        )
    command = shlex.join(["sprawl-admin", "config", "describe", "topic", key.topic, "--all"])
    if key.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        command = "sprawl-admin acl list"
    label = f"{key.topic}/{subject.name}/{key.code.name}"
    return ActiveCondition(subject, total, cause, _REFUSALS[key.code], command, label)


def _producer_condition(key: _HarmKey, subject: Subject, client: str, total: int) -> ActiveCondition:
    cause = f"{client} was rejected {total:,} times in 5 minutes with {key.code.name}"
    command = None if key.code is ErrorCode.INVALID_TRANSACTION_TIMEOUT else "sprawl-admin acl list"
    if key.code is ErrorCode.PRODUCER_FENCED:
        cause += f", under the transactional ID {key.transactional_id}"
        command = shlex.join(["sprawl-admin", "txn", "describe", key.transactional_id])
    label = f"{key.transactional_id}/{subject.name}/{key.code.name}"
    return ActiveCondition(subject, total, cause, _PRODUCER_REFUSALS[key.code], command, label)
