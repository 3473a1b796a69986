"""Imports the logs of a stopped Apache Kafka broker into a cluster's topics, preserving their offsets.

All partitions (`kafka_logs.py`) are read and validated before the first record is sent. The leader accepts a batch only
at its log end offset, so there are no duplicates or gaps. An interrupted import compares the last imported batch, and
resumes after it.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from sprawl.admin.kafka_logs import Examined, KafkaLogError, KafkaPartition, batches, examine, scan_directories
from sprawl.admin.session import Session
from sprawl.base.client.topic_client import Leader, TopicClient, fetch_of
from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.local_commands import ImportedPartition
from sprawl.base.contract.topics import NewTopic
from sprawl.broker.groups.records import TOPIC, OffsetRecord, decode
from sprawl.cluster.metadata.own_settings import OwnTopicSettings
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import topic_config_of
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.groups.groups import committed
from sprawl.operations.groups.seeking import seek
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, RetryingQueries, leaders_of, offsets_at
from sprawl.operations.topics.topics import create_topic, trim
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.produced import IMPORT
from sprawl_protocol.records import BatchHeader, headers, read_header, records_of

_REQUEST_BYTES: Final = 4 * 1024 * 1024
_REQUEST_BATCHES: Final = 500
"""Batches per request. A broker appends a request without yielding, which delays other clients by milliseconds."""
_AGAIN_AFTER: Final = 0.2
_FOR_A_MOMENT: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.OFFSET_OUT_OF_RANGE,
    }
)
LEFT_OUT: Final = "left out"
"""State of partitions whose topic has records of its own."""
_KEEPING_ALL: Final = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
"""Settings of a new topic, unless the request has others. The source's settings are not in its log directories."""
ShimOutput = Callable[[int], None]


@dataclass(frozen=True, slots=True)
class ImportRequest:
    to: str | None
    """The topic's name in the cluster; None: as in Kafka."""
    count: int | None
    """Number of partitions of a new topic; None: as many as the source has."""
    replicas: int
    settings: dict[str, str]
    accept_loss: bool
    skip_existing: bool = False
    """Leave out topics that have records of their own."""
    needs_all: bool = False
    """Reject a topic that has deleted any of the records, as its retention may do between two attempts."""
    step_after_conflict: str = "import into a new topic (--to), skip the existing topic (--skip-existing), or delete it"


@dataclass(frozen=True, slots=True)
class Source:
    kafka: KafkaPartition
    found: Examined

    @property
    def index(self) -> int:
        return self.kafka.partition


def examined(partitions: tuple[KafkaPartition, ...], request: ImportRequest, read: ShimOutput) -> list[Source]:
    """Reads and checks every byte. Raises `ClusterRefusedError`."""
    try:
        sources = [Source(partition, examine(partition, read)) for partition in partitions]
    except (OSError, KafkaLogError) as problem:
        raise ClusterRefusedError(str(problem)) from None
    damages = [source.found.damage for source in sources if source.found.damage is not None]
    if damages and not request.accept_loss:
        told = "; ".join(damages)
        clean = all(source.kafka.clean for source in sources)
        advice = "" if clean else " (the broker did not shut down cleanly: start it again, then stop it)"
        raise ClusterRefusedError(
            f"{told}{advice}. Nothing was imported. --accept-loss imports the records before the damage"
        )
    return sources


async def imported(
    session: Session, sources: list[Source], request: ImportRequest, sent: ShimOutput, *, execute: bool
) -> list[ImportedPartition]:
    """Imports the partitions, or only checks them. Returns a row for each. Raises `ClusterRefusedError`."""
    by_topic: dict[str, list[Source]] = {}
    for each in sources:
        by_topic.setdefault(request.to or each.kafka.topic, []).append(each)
    rows, works = [], []
    new_topics: list[NewTopic] = []
    for topic, sources_of_topic in by_topic.items():
        try:
            ends, new_topic = await _checked(session, topic, sources_of_topic, request)
        except ClusterRefusedError as refusal:
            if not request.skip_existing or refusal.exit_code != CONFLICT:
                raise
            for source in sources_of_topic:
                rows.append(_row(topic, source, 0, execute=False))
                rows[-1].state = LEFT_OUT
        else:
            works.append((topic, ends))
            new_topics += [] if new_topic is None else [new_topic]

    for new_topic in new_topics if execute else ():
        await create_topic(session, new_topic)
    for topic, some in works:
        for source, at in some:
            if execute:
                await _Import(session, topic, source, sent).run(at)
            rows.append(_row(topic, source, at, execute=execute))
    return rows


async def _checked(
    session: Session, topic: str, sources: list[Source], request: ImportRequest
) -> tuple[list[tuple[Source, int]], NewTopic | None]:
    """Returns the present log end of each partition, and the topic to create if it is missing. Changes nothing."""
    try:
        leaders = await leaders_of(session, [topic])
    except ClusterRefusedError as refusal:
        if refusal.exit_code != NOT_FOUND:
            raise
        last = max(source.index for source in sources)
        count = last + 1 if request.count is None else request.count
        if count <= last:
            told = f"partition {last} needs a topic with more than {counted(count, 'partition')}"
            raise ClusterRefusedError(told, CONFLICT) from None
        settings = _KEEPING_ALL | request.settings
        for source in sources:
            _check_log_start(topic, source, OwnTopicSettings.described(settings).in_force(None))
        return [(source, 0) for source in sources], NewTopic(topic, count, request.replicas, settings)
    missing = [source.index for source in sources if (topic, source.index) not in leaders]
    if missing:
        raise ClusterRefusedError(
            f"{topic} has {counted(len(leaders), 'partition')}, so partition {missing[0]} does not exist", CONFLICT
        )
    ends = [
        (source, await session.with_retries(partial(_begun, session, topic, source, request))) for source in sources
    ]
    if unfinished := [source for source, end in ends if end < source.found.end]:
        config = await topic_config_of(session, topic)
        for source in unfinished:
            _check_log_start(topic, source, config)
            _check_retention(topic, source, config, request.settings, session.now_ms())
    return ends, None


def _check_log_start(topic: str, source: Source, config: TopicConfig) -> None:
    """Rejects a topic that forbids the DeleteRecords request which sets its log start. Raises `ClusterRefusedError`."""
    if source.found.start > 0 and (not config.deletes or config.sprawl_delete_protection):
        raise ClusterRefusedError(
            f"{topic}-{source.index} must start at offset {source.found.start}, which the topic's settings forbid. "
            "Nothing was imported. Until the import is complete, use cleanup.policy=compact,delete with "
            "retention.ms=-1, and no delete protection"
        )


def _check_retention(
    topic: str, source: Source, config: TopicConfig, requested: Mapping[str, str], now_ms: int
) -> None:
    """Rejects a retention that would delete imported records, unless the request repeats it.

    Raises `ClusterRefusedError`.
    """
    oldest_ms = source.found.oldest_ms
    needed = {"retention.ms": 0 if oldest_ms is None else now_ms - oldest_ms, "retention.bytes": source.found.bytes}
    for name, amount in needed.items():
        limit = config.value_of(name)
        if config.deletes and 0 <= limit < amount and requested.get(name) != str(limit):
            raise ClusterRefusedError(
                f"{topic} has {name}={limit}, which would delete imported records of partition {source.index}. "
                f"Nothing was imported. Run `sprawl-admin config alter topic {topic} --set {name}=-1`, or add "
                f"`--set {name}={limit}` to let them expire"
            )


async def _begun(session: Session, topic: str, source: Source, request: ImportRequest) -> int:
    """Returns the log end of a partition that is empty or has the beginning of the source.

    Raises `ClusterRefusedError`.
    """
    part = (topic, source.index)
    start = (await offsets_at(session, [part], EARLIEST))[part]
    end = (await offsets_at(session, [part], LATEST))[part]
    if end == 0:
        return 0
    name, step = f"{topic}-{source.index}", request.step_after_conflict
    needed = source.found.start if request.needs_all else source.found.end - 1
    if source.found.records and start > needed:
        raise ClusterRefusedError(f"{name} starts at offset {start}, and cannot take earlier records: {step}", CONFLICT)
    conflict = ClusterRefusedError(f"{name} already has other records, from offset {start} to {end}: {step}", CONFLICT)
    last = min(end, source.found.end) - 1
    header = None
    for batch in batches(source.kafka, source.found):
        header = read_header(batch)
        if header.last_offset >= last:
            break
    if header is None or header.last_offset != last:
        raise conflict
    if start <= last:
        there = await _batch_at(session, part, last)
        if there is None or (there.base_offset, there.crc) != (header.base_offset, header.crc):
            raise conflict
    return end


async def _batch_at(session: Session, part: tuple[str, int], offset: int) -> BatchHeader | None:
    leader = (await leaders_of(session, [part[0]]))[part]
    found = await fetch_of(
        session, {part: Leader(leader)}, {part: offset}, committed=False, wait_ms=1000, partition_bytes=_REQUEST_BYTES
    )
    data = found[part]
    must_succeed(f"{part[0]}-{part[1]} at offset {offset}", data)
    return next((each for _, each in headers(data.records or b"") if each.last_offset >= offset), None)


class _Import:
    """Import of one partition."""

    def __init__(self, session: Session, topic: str, source: Source, sent: ShimOutput) -> None:
        self._session = session
        self._client = TopicClient(RetryingQueries(session), topic)
        self._source = source
        self._sent = sent

    async def run(self, at: int) -> None:
        for chunk in chunks(batches(self._source.kafka, self._source.found), at, self._sent):
            await self._send(chunk)
            self._sent(len(chunk))
        if self._source.found.start > 0:
            topic, index, start = self._client.name, self._source.index, self._source.found.start
            await self._session.with_retries(partial(trim, self._session, topic, index, start, execute=True))

    async def _send(self, chunk: bytes) -> None:
        part, client = (self._client.name, self._source.index), self._client
        seconds = self._session.timeout_ms / 1000
        for tries_left in range(max(int(seconds / _AGAIN_AFTER), 1), -1, -1):
            first = read_header(chunk).base_offset
            found = await client.produce(part[1], chunk, seconds=seconds, transactional_id=IMPORT)
            if not found.error_code:
                if found.base_offset == first:
                    return
                told = (
                    f"{part[0]}-{part[1]}: a batch for offset {first} was appended at offset {found.base_offset}, so "
                    "this broker "
                )
                raise ClusterRefusedError(told + "does not support imports. Delete the topic")
            if found.error_code not in _FOR_A_MOMENT or not tries_left:
                break
            if client.leaders:
                await sleep(_AGAIN_AFTER)
            try:
                await client.find()
                asked = found.error_code != ErrorCode.LEADER_NOT_AVAILABLE
                if asked and not (chunk := await self._unwritten(chunk)):
                    return  # it was appended, although the response reported an unknown outcome
            except ClusterRefusedError:
                await sleep(_AGAIN_AFTER)  # a new topic may not have reached all brokers yet
        must_succeed(f"{part[0]}-{part[1]}", found)

    async def _unwritten(self, chunk: bytes) -> bytes:
        """Returns the batches that the log lacks after a failed request. A new leader may have only the first ones."""
        part = (self._client.name, self._source.index)
        end = (await offsets_at(self._session, [part], LATEST))[part]
        for position, header in headers(chunk):
            if header.next_offset == end:
                rest = chunk[position + header.size :]
                stored = await _batch_at(self._session, part, header.last_offset) if rest else header
                return rest if stored is not None and stored.crc == header.crc else chunk
        return chunk


def chunks(found: Iterator[bytearray], at: int, passed: ShimOutput) -> Iterator[bytes]:
    """Yields request-sized chunks of whole batches, from offset `at` on."""
    chunk, count = bytearray(), 0
    for batch in found:
        if read_header(batch).next_offset <= at:
            passed(len(batch))
            continue
        if count == _REQUEST_BATCHES or (chunk and len(chunk) + len(batch) > _REQUEST_BYTES):
            yield bytes(chunk)
            chunk, count = bytearray(), 0
        chunk += batch
        count += 1
    if chunk:
        yield bytes(chunk)


def _row(topic: str, source: Source, at: int, *, execute: bool) -> ImportedPartition:
    found = source.found
    state = "already there" if at >= max(found.end, 1) else "imported" if execute else "continues" if at else "new"
    return ImportedPartition(
        topic=topic,
        partition=source.index,
        state=state,
        first=found.start,
        end=found.end,
        records=found.records,
        bytes=found.bytes,
        aborted=found.aborted,
        undecided=found.undecided,
        high_watermark=source.kafka.high_watermark,
        newest_ms=found.newest_ms,
        damage=found.damage,
        source=str(source.kafka.path),
    )


GroupOffsets = Mapping[str, Mapping[Partition, int]]


def offsets_in(directories: Collection[Path]) -> GroupOffsets:
    """Finds committed offsets of consumer groups in the log directories of a stopped Apache Kafka broker.

    An import keeps the offsets of records, so the groups can continue where they were.

    Returns the last committed offsets by group. Raises `ClusterRefusedError`.
    """
    found: dict[str, dict[Partition, int]] = {}
    for log, content in _longest_offsets_logs(directories):
        try:
            for batch in batches(log, content):
                for record in records_of(memoryview(batch), 0):
                    value = None if record.value is None else bytes(record.value)
                    commit = decode(bytes(record.key or b""), value)
                    if isinstance(commit, OffsetRecord):
                        _observe(found.setdefault(commit.group_id, {}), commit)
        except (OSError, KafkaLogError, ProtocolError) as problem:
            raise ClusterRefusedError(f"{log.path}: {problem}") from None
    return {group: offsets for group, offsets in found.items() if offsets}


def _longest_offsets_logs(directories: Collection[Path]) -> list[tuple[KafkaPartition, Examined]]:
    """Returns the longest replica of each partition of committed offsets, because the directories may be those of
    several brokers. Raises `ClusterRefusedError`."""
    longest: dict[int, tuple[KafkaPartition, Examined]] = {}
    for directory in directories:
        try:
            logs = scan_directories([directory], frozenset({TOPIC})).partitions
        except ClusterRefusedError as problem:
            if problem.exit_code != NOT_FOUND:
                raise
            continue
        for log in logs:
            try:
                content = examine(log)
            except (OSError, KafkaLogError, ProtocolError) as problem:
                raise ClusterRefusedError(f"{log.path}: {problem}") from None
            if log.partition not in longest or content.end > longest[log.partition][1].end:
                longest[log.partition] = log, content
    return list(longest.values())


def _observe(offsets: dict[Partition, int], commit: OffsetRecord) -> None:
    place = commit.topic, commit.partition
    if commit.committed is None:
        offsets.pop(place, None)
    else:
        offsets[place] = commit.committed.offset


async def commit_offsets(
    cluster: ClusterQueries, offsets: GroupOffsets, places: Mapping[Partition, Partition], *, execute: bool
) -> list[str]:
    """Commits offsets of imported partitions for groups that have none there yet.

    Returns the groups. Without `execute`, it is a dry run.

    `places` has the destination of each partition. Raises `ClusterRefusedError`.
    """
    done = []
    for group, known in offsets.items():
        present = (await committed(cluster, await cluster.coordinator(group), [group])).get(group, {})
        new = {places[old]: offset for old, offset in known.items() if old in places and places[old] not in present}
        if new and execute:
            await seek(cluster, group, new)
        if new:
            done.append(group)
    return done
