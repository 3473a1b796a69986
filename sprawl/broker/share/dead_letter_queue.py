"""Sends archived records of a share group to the group's dead-letter queue, an ordinary topic (KIP-1191).

A failed write is retried until it succeeds, or the group no longer has a dead-letter queue. Its records stay in the
stored state ARCHIVING meanwhile, so that the next leader continues.

A dead letter has no key and value if the queue's ACLs would show them to users who may not read the original.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from sprawl.base.client.topic_client import TopicClient
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.share_groups import DEAD_LETTER_QUEUE
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime.cooperative import InThread, without_thread
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.security.name_protection import NameProtection
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import NodeChannel, TopicDependencies
from sprawl.broker.partitions.delayed_records import AFTER
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.share.record_states import DeadLetters
from sprawl.cluster.controller.topic_changes import DEFAULT
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.own_settings import OwnGroupSettings, group_settings
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import ReadBudget, detached
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch

log: Final = logging.getLogger(__name__)

_COPY_RECORDS: Final = "errors.deadletterqueue.copy.record.enable"
RECENT_SECONDS: Final = 900.0
_MIN_BACKOFF: Final = 1.0
_MAX_BACKOFF: Final = 8.0
_TIMEOUT: Final = 10.0
_COPIED_BYTES: Final = 1024 * 1024
"""Limits the records that are copied at once."""


class DeadLetterSender(Protocol):
    async def send(self, group_id: str, partition: Partition, letters: DeadLetters) -> None:
        """Waits until the queue has accepted the records."""
        ...


class BlockedLetters(NamedTuple):
    group_id: str
    records: int
    reason: str


class RecentLetters(NamedTuple):
    group_id: str
    topic: str
    records: int
    last_at: float


class DeadLetterQueue:
    def __init__(
        self,
        dependencies: TopicDependencies,
        config: Callable[[], BrokerConfig],
        topic_config: Callable[[MetadataImage, str], TopicConfig],
        in_thread: InThread = without_thread,
    ) -> None:
        """Creates the queue. `config` returns the current broker settings. `topic_config` may raise `ApiError`."""
        self._blocked: dict[object, BlockedLetters] = {}
        """The calls of `send` whose last attempt has failed."""
        self._recent: dict[tuple[str, str], RecentLetters] = {}
        self._dependencies = dependencies
        self._cluster = NodeChannel(dependencies, "dead letters", _TIMEOUT)
        self._config = config
        self._in_thread = in_thread
        self._topic_config = topic_config
        self._compared_acls: object = None
        self._may_copy: dict[tuple[str, str], bool] = {}
        """By original topic and destination, for `_compared_acls`."""

    async def send(self, group_id: str, partition: Partition, letters: DeadLetters) -> None:
        """Implements `DeadLetterSender`."""
        origin = DeadLetterOrigin(group_id, partition.topic, partition.index)
        call = object()
        failures = 0
        try:
            while letters.first < letters.end and group_settings(self._image, group_id).get(DEAD_LETTER_QUEUE, ""):
                try:
                    async for written in self._write(origin, partition, letters):
                        letters = letters._replace(first=letters.first + written)
                except (ApiError, ClientError) as problem:
                    if not self._blocked:
                        log.warning(
                            "group %s: cannot write dead letters of %s, retrying: %s", group_id, partition, problem
                        )
                    self._blocked[call] = BlockedLetters(group_id, letters.end - letters.first, str(problem))
                    await sleep(backoff_delay(failures, _MIN_BACKOFF, _MAX_BACKOFF))
                    failures += 1
        finally:
            self._blocked.pop(call, None)

    def blocked(self) -> Iterable[BlockedLetters]:
        """Returns, for each group, the records that wait for its queue."""
        groups: dict[str, BlockedLetters] = {}
        for letters in self._blocked.values():
            earlier = groups[letters.group_id].records if letters.group_id in groups else 0
            groups[letters.group_id] = letters._replace(records=earlier + letters.records)
        return groups.values()

    def recent(self) -> list[RecentLetters]:
        """Returns the letters that each group has written since it last wrote none for `RECENT_SECONDS`."""
        oldest = self._dependencies.clock.monotonic() - RECENT_SECONDS
        self._recent = {key: letters for key, letters in self._recent.items() if letters.last_at > oldest}
        return list(self._recent.values())

    def _count(self, group_id: str, topic: str, records: int) -> None:
        earlier = self._recent[group_id, topic].records if (group_id, topic) in self._recent else 0
        now = self._dependencies.clock.monotonic()
        self._recent[group_id, topic] = RecentLetters(group_id, topic, earlier + records, now)

    async def _write(self, origin: DeadLetterOrigin, partition: Partition, letters: DeadLetters) -> AsyncIterator[int]:
        """Writes the first letters, and yields the size of each accepted batch. Raises `ApiError`, `ClientError`."""
        own = group_settings(self._image, origin.group_id)
        name, topic = await self._ensure_topic(origin.group_id, own)
        originals: Mapping[int, Record] = {}
        if own.get(_COPY_RECORDS, False) and self._keeps_protection(partition.topic, name, topic):
            try:
                originals, end = await _read(partition, letters.first, letters.end, self._in_thread)
                letters = letters._replace(end=end)
            except ApiError as problem:
                log.warning("%s: writing dead letters without key and value: %s", partition, problem.message)

        now_ms, headers = self._dependencies.clock.agreed_ms(), _required_headers(topic)
        for batch in dead_letter_batches(origin, letters, originals, now_ms, topic.max_message_bytes, headers):
            await self._produce(name, partition.index, batch)
            self._count(origin.group_id, name, len(batch))
            yield len(batch)

    def _keeps_protection(self, origin: str, name: str, queue: TopicConfig) -> bool:
        """Returns whether only users who may read the original can read a copy in the queue."""
        config, acls = self._config(), self._image.security.acls
        if not config.has_authorizer:
            return True
        if acls is not self._compared_acls:
            self._compared_acls = acls
            self._may_copy.clear()
        destination = queue.sprawl_deliver_to or name  # reading a delay topic also requires READ on its target
        if (origin, destination) not in self._may_copy:
            protection = NameProtection((), list(acls.values()), config.allow_everyone_if_no_acl_found)
            losses = protection.acl_losses(origin, destination)
            self._may_copy[origin, destination] = not losses
            if losses:
                log.warning(
                    "dead letters of %s in %s get no key and value, because %s: give both topics the same readers",
                    origin,
                    name,
                    losses[0].description,
                )
        return self._may_copy[origin, destination]

    @property
    def _image(self) -> MetadataImage:
        return self._dependencies.quorum.image

    async def _ensure_topic(self, group_id: str, own: OwnGroupSettings) -> tuple[str, TopicConfig]:
        """Returns the name and settings of a group's dead-letter topic, and creates it if allowed.

        Raises `ApiError`.
        """
        config, name = self._config(), own.get(DEAD_LETTER_QUEUE, "")
        prefix = config.errors_deadletterqueue_topic_name_prefix
        creates = config.errors_deadletterqueue_auto_create_topics_enable
        check_queue_name(group_id, name, prefix)
        if creates:
            await self._create(name, config)
        topic = self._topic_config(self._image, name) if name in self._image.topics else None
        return name, check_queue(group_id, name, prefix, topic)

    async def _create(self, name: str, config: BrokerConfig) -> None:
        """Creates the dead-letter topic if it is missing.

        Raises `ApiError`, including when another share partition creates it concurrently.
        """
        if name not in self._image.topics:
            configured = max(min(config.default_replication_factor, len(self._image.brokers)), 1)
            replicas = configured if config.names_replicas else DEFAULT
            settings = {"errors.deadletterqueue.group.enable": "true", "message.timestamp.type": "CreateTime"}
            await self._dependencies.any_controller.make_topic(name, config.num_partitions, replicas, settings)

    async def _produce(self, name: str, source: int, batch: list[Record]) -> None:
        """Writes a batch to the dead-letter partition for partition `source`. Raises `ApiError`, `ClientError`."""
        topic = TopicClient(self._cluster, name)
        await topic.find()
        await topic.write(source % len(topic.leaders), build_batch(batch))


async def _read(partition: Partition, first: int, end: int, in_thread: InThread) -> tuple[dict[int, Record], int]:
    """Reads records from the log or the cloud tier. Returns them, and the offset up to which it has read.

    Leaves out records that cannot be read. Raises `ApiError`.
    """
    first = max(first, partition.log.log_start_offset)
    if first >= end:
        return {}, end  # deleted by retention
    read = await partition.read(first, _COPIED_BYTES, partition.high_watermark, minimum_one=True)
    batches = StoredBatches(b"".join(read.buffers), first, end)
    copies = await in_thread(lambda: list(map(detached, ReadBudget(_COPIED_BYTES).fitting(batches.records()))))
    originals = {record.offset: record for record in copies if isinstance(record, Record)}
    return originals, copies[-1].offset + 1 if copies else min(max(read.next_offset, first + 1), end)


_BATCH_OVERHEAD: Final = 61
_RECORD_OVERHEAD: Final = 32
"""Upper bound on the size of a record's length and timestamp fields."""

_NOT_COPIED: Final = Record(0, 0, None, None)


class DeadLetterOrigin(NamedTuple):
    group_id: str
    topic: str
    partition: int


def check_queue_name(group_id: str, name: str, prefix: str) -> None:
    """Validates the name of a group's dead-letter topic. Raises `ApiError`.

    These rules prevent users who may change a group's settings from writing to arbitrary topics.
    """
    if not name:
        raise _config_error(group_id, name, f"{DEAD_LETTER_QUEUE} is not set")
    if name.startswith("__"):
        raise _config_error(group_id, name, "is an internal topic")
    if not name.startswith(prefix):
        raise _config_error(group_id, name, f"does not begin with {DEAD_LETTER_QUEUE}.prefix ({prefix!r})")


def check_queue(group_id: str, name: str, prefix: str, topic: TopicConfig | None) -> TopicConfig:
    """Returns the topic. Raises `ApiError` if the group may not write to it, or if it does not exist (None)."""
    check_queue_name(group_id, name, prefix)
    if topic is None:
        raise _config_error(group_id, name, "does not exist: create it with errors.deadletterqueue.group.enable=true")
    if not topic.errors_deadletterqueue_group_enable:
        raise _config_error(
            group_id, name, "is not enabled for dead letters: set errors.deadletterqueue.group.enable=true on the topic"
        )
    return topic


def _config_error(group_id: str, name: str, problem: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_CONFIG, f"dead-letter queue {name!r} of group {group_id!r} {problem}")


def _required_headers(queue: TopicConfig) -> list[tuple[str, bytes]]:
    """Returns the headers that the topic requires. A delay topic without a fixed delay requires a due time."""
    return [(AFTER, b"0")] if queue.sprawl_deliver_to and not queue.sprawl_deliver_after_ms else []


def dead_letter_batches(
    origin: DeadLetterOrigin,
    letters: DeadLetters,
    originals: Mapping[int, Record],
    now_ms: int,
    max_bytes: int,
    required_headers: Sequence[tuple[str, bytes]] = (),
) -> Iterator[list[Record]]:
    """Yields the records in batches of at most `max_bytes`. `originals` are the failed records that are to be copied.

    A record that is too large for the queue is not copied: its dead letter still has its topic and offset.
    """
    batch: list[Record] = []
    size = _BATCH_OVERHEAD
    for offset in range(letters.first, letters.end):
        original = originals.get(offset, _NOT_COPIED)
        own = _headers(origin, letters, offset)
        copied = [header for header in original.headers if header[0] not in own]
        reasons = [*own.items(), *required_headers]
        letter = Record(0, now_ms, original.key, original.value, [*copied, *reasons])
        cost = _size_of(letter)
        if _BATCH_OVERHEAD + cost > max_bytes:
            letter = Record(0, now_ms, None, None, reasons)
            cost = _size_of(letter)
        if batch and size + cost > max_bytes:
            yield batch
            batch, size = [], _BATCH_OVERHEAD
        letter.offset = len(batch)
        batch.append(letter)
        size += cost
    if batch:
        yield batch


def _headers(origin: DeadLetterOrigin, letters: DeadLetters, offset: int) -> dict[str, Buffer | None]:
    values = {
        "topic": origin.topic,
        "partition": origin.partition,
        "offset": offset,
        "group": origin.group_id,
        "delivery.count": letters.deliveries,
        "message": letters.reason,
    }
    return {f"__dlq.errors.{name}": str(value).encode() for name, value in values.items()}


def _size_of(record: Record) -> int:
    headers = sum(len(name.encode(errors="replace")) + len(value or b"") + 10 for name, value in record.headers)
    return _RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"") + headers
