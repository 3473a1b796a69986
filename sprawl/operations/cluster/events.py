"""Reads the event topic of a Sprawl cluster, for `sprawl-admin event`.

The first event creates the topic, so a new cluster has none. Apache Kafka never has it, and is recognized by its broker
settings.
"""

from __future__ import annotations

import json
from asyncio.tasks import sleep
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, NamedTuple

import msgspec

from sprawl.base.contract.events import ClusterEvent, ListedEvent
from sprawl.base.contract.units import time_text
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import describe_settings
from sprawl.operations.errors import DENIED, NOT_FOUND, USAGE, ClusterRefusedError
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_reading import Reader, StartPosition, begins
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.tiers.objects.errors import MALFORMED_JSON

TOPIC: Final = "__sprawl_events"
_SEARCHED: Final = 10_000
"""Number of latest events that a filter by kind searches."""
_REMEMBERED: Final = 1000
_POLL_SECONDS: Final = 1.0


class EventRecord(NamedTuple):
    event: ClusterEvent
    whole: object
    """The stored JSON, with the further fields of the event's kind."""


async def events(
    cluster: ClusterQueries, *, last: int, follow: bool, kinds: tuple[str, ...]
) -> AsyncGenerator[ListedEvent]:
    """Returns the events of `read_events` with the fields that all events have."""
    async with aclosing(read_events(cluster, last=last, follow=follow, kinds=kinds)) as stream:
        async for event, _ in stream:
            yield ListedEvent(event.id, time_text(event.time), event.node, event.kind, event.subject, event.reason)


async def read_events(
    cluster: ClusterQueries, *, last: int, follow: bool, kinds: tuple[str, ...]
) -> AsyncGenerator[EventRecord]:
    """Returns the last events, of these kinds if any are named. With `follow`, also returns those to come."""
    position = await _place(cluster, StartPosition(tail=_SEARCHED if kinds else last))
    if position is None:
        await _reject_if_never(cluster)
    while position is None:
        if not follow:
            return
        await sleep(_POLL_SECONDS)
        position = await _place(cluster, StartPosition())
    known: dict[str, None] = {}
    """Ids of the latest events. An event is written again if its first write was in doubt."""
    reader = Reader(cluster, position, committed=True, largest=LARGEST_RECORD)
    async with aclosing(reader.records(follow=follow)) as records:
        async for _, record in records:
            stored = parsed_event(bytes(record.value or b"{}"))
            if stored is None or stored.event.id in known:
                continue
            known[str(stored.event.id)] = None
            if len(known) > _REMEMBERED:
                del known[next(iter(known))]
            if not kinds or stored.event.kind in kinds:
                yield stored


async def _place(cluster: ClusterQueries, begin: StartPosition) -> dict[Partition, int] | None:
    """Returns the positions to read events from, or None if the events topic does not exist yet."""
    try:
        return await begins(cluster, TOPIC, None, begin)
    except ClusterRefusedError as problem:
        if problem.exit_code != NOT_FOUND:
            raise
        return None


async def _reject_if_never(cluster: ClusterQueries) -> None:
    broker = (await cluster.brokers())[0]
    try:
        settings = await describe_settings(cluster, "broker", str(broker), everything=True)
    except ClusterRefusedError as problem:
        if problem.exit_code != DENIED:
            raise
        return  # a user who may not read settings may still read events
    if not any(setting.name.startswith("sprawl.") for setting in settings):
        raise ClusterRefusedError("this cluster has no events, because its brokers are not Sprawl", USAGE)


def parsed_event(value: bytes) -> EventRecord | None:
    """Parses a record. Returns None if it is not an event, because any client may write to the topic."""
    try:
        whole = json.loads(value)
        event = msgspec.convert(whole, ClusterEvent)
        time_text(event.time)
    except (*MALFORMED_JSON, OSError, msgspec.ValidationError):
        return None
    return EventRecord(event, whole)
