"""The event log, which records each automatic action of the cluster with its reason, for any consumer to read.

Events come from the metadata log (`metadata_events.py`) and from a broker's own actions, and are stored in
`__sprawl_events`. The key is the subject, and the value is a JSON object with `id`, `time` (ms), `node`, `kind`,
`subject`, `reason` and further fields. `node` is the controller at that time, or the broker that acted.

The controller writes the events of the metadata log. Other brokers buffer the latest ones, and take over if it fails,
after reading the end of the topic to skip those already written. If two brokers act as the controller at the same time,
an event may be written twice with the same ID.

Nothing waits for an event. Events that cannot be written yet are queued. If the queue is full, the oldest are dropped
and counted, but they remain in the broker's text log.
"""

from __future__ import annotations

import asyncio
import json
import logging
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Final

from sprawl.base.client.topic_client import EARLIEST, LATEST
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.reporting.repairs import FileRepair
from sprawl.base.runtime import Clock, Runtime
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.security.access import Operation, Requester, Resource, word
from sprawl.base.wire.client import ClientError
from sprawl.broker.events.metadata_events import FORMING, events_of
from sprawl.broker.internal_topics.common_topic import CommonTopic, TopicDependencies
from sprawl.cluster.metadata.image import EVENTS_TOPIC
from sprawl.cluster.raft.history import Step
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import headers, records_of

log = logging.getLogger(__name__)

MAX_WAITING: Final = 1000
_BATCH: Final = 100
_BATCH_BYTES: Final = 512 * 1024
"""Limits a write, because a topic takes batches of up to 1 MB. An event may name a thousand partitions."""
_PAUSE: Final = 1.0
_POLL_SECONDS: Final = 2.0
"""Interval at which a broker with queued events checks whether it has become the controller."""
_KEPT_MS: Final = 60_000
"""Time for which other nodes keep events that the controller should have written by then."""
_OLD_MS: Final = 600_000
"""Age from which events are ignored: a starting node replays an old metadata log."""
_MAX_NAMED: Final = 1000
"""Limit of names listed in one event."""


@dataclass(frozen=True, slots=True)
class _Event:
    id: str
    time_ms: int
    kind: str
    subject: str
    value: bytes
    own: bool
    """True if only this node has the event."""


RECORDS_DELETED: Final = "records-deleted"
OFFSETS_MOVED: Final = "offsets-moved"
OFFSETS_DELETED: Final = "offsets-deleted"
GROUPS_DELETED: Final = "groups-deleted"
SCHEMAS_DELETED: Final = "schemas-deleted"
SCHEMA_RULES_CHANGED: Final = "schema-rules-changed"
LOSSES: Final = frozenset(
    {RECORDS_DELETED, OFFSETS_MOVED, OFFSETS_DELETED, GROUPS_DELETED, SCHEMAS_DELETED, SCHEMA_RULES_CHANGED}
)
"""Client actions after which records are deleted, reprocessed or skipped, or may become unreadable."""
RECORDS_SKIPPED: Final = "records-skipped"
UNREAD_DELETED: Final = "unread-records-deleted"
UNREAD_EXPIRED: Final = "offsets-expired"
FILE_REPAIRED: Final = "file-repaired"
STRAY_REMOVED: Final = "stray-removed"
_GRAVE: Final = LOSSES | {
    "alert",
    RECORDS_SKIPPED,
    UNREAD_DELETED,
    UNREAD_EXPIRED,
    FILE_REPAIRED,
    STRAY_REMOVED,
}
"""Events for which even a single node creates the topic."""


class EventLog:
    def __init__(
        self, runtime: Runtime, quorum: MetadataQuorum, topic: EventTopic, weight: float = 1.0, *, audits: bool = False
    ) -> None:
        """Starts with an empty event queue.

        `weight` is the default for brokers without a configured weight. With `audits`, even a single broker needs the
        topic.
        """
        self._runtime = runtime
        self._quorum = quorum
        self._topic = topic
        self._weight = weight
        self._audits = audits
        self._waiting: deque[_Event] = deque()
        self._wake = asyncio.Event()
        self._in_doubt = True
        """True if some of the queued events may be in the topic already."""
        self.dropped = 0
        """Number of events that were dropped from the queue."""

    def record(self, kind: str, subject: str, reason: str, **more: Any) -> None:
        """Records an action of this node on `subject`."""
        log.info("%s %s: %s %s", kind, subject, reason, more or "")
        now, id_ = self._runtime.clock.agreed_ms(), self._runtime.token_bytes(8).hex()
        self._keep(_event(id_, now, self._quorum.node_id, kind, subject, reason, more, own=True))

    def record_repair(self, repair: FileRepair) -> None:
        broker = self._quorum.node_id
        self.record(FILE_REPAIRED, f"node {broker}", f"{repair.path}: {repair.reason}", broker=broker, path=repair.path)

    def record_stray_removal(self, path: str, offsets: range, reason: str) -> None:
        broker = self._quorum.node_id
        self.record(
            STRAY_REMOVED, f"node {broker}", reason, broker=broker, path=path, start=offsets.start, end=offsets.stop
        )

    def audit(self, kind: str, subject: str, reason: str, **more: Any) -> None:
        """Records a client's action. Without access control, only `LOSSES` justify creating the topic."""
        if self._audits or self._topic.exists or kind in LOSSES:
            self.record(kind, subject, reason, **more)
        else:
            log.debug("%s %s: %s %s", kind, subject, reason, more)

    def witness(self, step: Step) -> None:
        """Records the events of a committed batch of the metadata log."""
        if step.batch.timestamp_ms < self._runtime.clock.agreed_ms() - _OLD_MS:
            return
        for number, each in enumerate(events_of(step, self._weight)):
            if self._quorum.leading:
                log.info("%s %s: %s", each.kind, each.subject, each.reason)
            id_ = f"{step.batch.last_offset}-{number}"
            node, time_ms = step.after.controller_id, step.batch.timestamp_ms
            self._keep(_event(id_, time_ms, node, each.kind, each.subject, each.reason, each.more, own=False))

    async def past(self, count: int) -> list[dict[str, Any]]:
        """Returns the last written events, newest last. Raises `ApiError`, `ClientError`."""
        return await self._topic.last(count) if self._topic.exists else []

    def _keep(self, event: _Event) -> None:
        self._forget_old()
        if len(self._waiting) == MAX_WAITING:
            lost = self._waiting.popleft()
            if lost.own or self._quorum.leading:
                self.dropped += 1
                log.warning("event dropped, because %d events are already queued: %s", MAX_WAITING, lost.value.decode())
        self._waiting.append(event)
        self._wake.set()

    def _forget_old(self) -> None:
        """Drops events that the controller, another node, has written by now. A forming cluster writes none."""
        before = self._runtime.clock.agreed_ms() - _KEPT_MS
        if self._quorum.leading and self._wanted:
            return
        while self._waiting and not self._waiting[0].own and self._waiting[0].time_ms < before:
            self._waiting.popleft()

    @property
    def _wanted(self) -> bool:
        """True if the topic exists or should. A forming cluster needs none, and a single node only for audits, alerts
        and losses."""
        if self._topic.exists:
            return True
        worth_a_topic = any(each.own or each.kind not in FORMING for each in self._waiting)
        grave = any(each.kind in _GRAVE for each in self._waiting)
        return worth_a_topic and (self._audits or grave or len(self._quorum.image.brokers) > 1)

    @property
    def due(self) -> int:
        """Number of events that this node has to write."""
        return len(self._due())

    def _due(self) -> list[_Event]:
        if not self._waiting or not self._wanted:
            return []
        return [each for each in self._waiting if each.own or self._quorum.leading]

    async def run(self) -> None:
        """Writes events until the node stops.

        Logs only the first failure in a row, because a full disk causes one per second.
        """
        failing = False
        while True:
            if not self._quorum.leading:
                self._in_doubt = True
            due = self._due()
            if not due:
                await self._until_news()
                continue
            try:
                await self._write(_first_batch(due))
                failing = False
            except (ApiError, ClientError) as problem:
                self._in_doubt = True
                if not failing:
                    log.warning("cannot write %d events, retrying: %s", len(self._waiting), problem)
                failing = True
                await sleep(_PAUSE)

    async def _until_news(self) -> None:
        self._forget_old()
        self._wake.clear()
        await wait_for_event(self._wake, _POLL_SECONDS if self._waiting else None)

    async def _write(self, due: list[_Event]) -> None:
        """Writes events to the topic, skipping those that an earlier attempt already wrote.

        Raises `ApiError`, `ClientError`.
        """
        if not self._topic.exists:
            await self._topic.make()
        if self._in_doubt:
            known = {each.get("id") for each in await self._topic.last(2 * MAX_WAITING)}
            self._in_doubt = False
            self._waiting = deque(each for each in self._waiting if each.id not in known)
            due = [each for each in due if each.id not in known]
        if due:
            await self._topic.write([(each.subject, each.value) for each in due])
            written = {each.id for each in due}
            self._waiting = deque(each for each in self._waiting if each.id not in written)


def _first_batch(due: list[_Event]) -> list[_Event]:
    """Returns the events to write next, at least one."""
    sizes = accumulate(len(each.value) for each in due[:_BATCH])
    return due[: max(1, sum(size <= _BATCH_BYTES for size in sizes))]


def _event(id_: str, time_ms: int, node: int, kind: str, subject: str, reason: str, more: Any, *, own: bool) -> _Event:
    value = {"id": id_, "time": time_ms, "node": node, "kind": kind, "subject": subject, "reason": reason, **more}
    return _Event(id_, time_ms, kind, subject, json.dumps(value).encode(), own)


class EventTopic(CommonTopic):
    """The topic `__sprawl_events`, as its writer uses it.

    `last` returns the newest events. A writer needs them if it does not know whether its own last events, or those of
    the previous controller, were written.
    """

    def __init__(self, dependencies: TopicDependencies) -> None:
        super().__init__(EVENTS_TOPIC, dependencies)

    async def last(self, count: int) -> list[dict[str, Any]]:
        """Returns the last events, at least `count` if there are so many. Raises `ApiError`, `ClientError`."""
        end = await self.offset(LATEST)
        offset = max(await self.offset(EARLIEST), end - count)
        found: list[dict[str, Any]] = []
        while offset < end:
            data = await self.read(offset)
            if not data:
                raise ApiError(ErrorCode.OFFSET_NOT_AVAILABLE, f"{EVENTS_TOPIC} has no records at offset {offset}")
            for record_offset, event in _events(data):
                found.append(event)
                offset = max(offset, record_offset + 1)
        return found


def _events(data: bytes) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yields the offset and content of each event."""
    for position, header in headers(data):
        if header.is_control:
            continue
        for record in records_of(data, position):
            yield record.offset, event_in(bytes(record.value or b""))


def event_in(value: bytes) -> dict[str, Any]:
    """Returns an empty event for other records, because any client may write to the topic."""
    try:
        event = json.loads(value)
    except ValueError, RecursionError:
        return {}
    return event if isinstance(event, dict) else {}


class Audit:
    """The audit log, which records clients' denials and administrative actions as log lines and events.

    Repeated denials of a client produce one event per minute and operation, with a count. Names are recorded, but the
    values of settings and credentials never are.
    """

    def __init__(self, events: EventLog, clock: Clock) -> None:
        self._events = events
        self._clock = clock
        self._denials = LogLimiter()

    def denied(self, requester: Requester, operation: Operation, resource: Resource) -> None:
        principal = str(requester.principal)
        times = self._denials.due((principal, operation), self._clock.monotonic())
        if not times:
            return
        what = word(operation)
        self._events.record(
            "denied",
            str(resource),
            f"{principal} is not authorized to {what} it",
            principal=principal,
            host=requester.client_host,
            operation=what,
            times=times,
        )

    def done(self, requester: Requester, kind: str, names: Sequence[str]) -> None:
        """Records that a client changed what `names` lists, if anything."""
        if not names:
            return
        more = len(names) - 1
        subject = f"{names[0]} and {more} more" if more else names[0]
        principal, host = str(requester.principal), requester.client_host
        self._events.audit(
            kind, subject, f"requested by {principal}", principal=principal, host=host, names=list(names[:_MAX_NAMED])
        )
