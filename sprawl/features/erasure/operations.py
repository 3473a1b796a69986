"""Erases a key from a compacted topic: a tombstone for each partition and each form of the key that has a value.

The brokers remove the key from the topic's set-aside copies directly, because no tombstone reaches those.
"""

from __future__ import annotations

import math
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Iterator, Sequence
from enum import Enum, auto
from typing import Final, Literal
from uuid import UUID

from sprawl.admin.operations.cluster_queries import ClusterQueries
from sprawl.admin.operations.configs import topic_config_of
from sprawl.admin.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError
from sprawl.admin.operations.records.key_search import KeyInPartition, KeySurvey
from sprawl.admin.operations.records.moved_keys import tombstone_for
from sprawl.admin.operations.records.record_lines import RecordLine
from sprawl.admin.operations.records.record_writing import Writer
from sprawl.base.config.topics import FOREVER, TopicConfig
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.records import Base64Bytes, KeyCopy, KeyErasure, ShownBytes
from sprawl.base.contract.stored_keys import (
    LONGEST_SEARCH_SECONDS,
    MAX_SEARCHED_KEYS,
    DamagedStrayFile,
    KeyInFiles,
    SetAsideAction,
    StoredKeyQuery,
    StoredValues,
)
from sprawl.base.schemas.framing import RecordPart
from sprawl.broker.reading.reader import RecordReader
from sprawl.cluster.metadata.capabilities import Capability
from sprawl.features.erasure.cluster_search import deleted_topic_warnings
from sprawl.features.erasure.file_kinds import is_kept_by_repair, is_set_aside, listed_separately
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record

_ROUNDS_MS: Final = 300_000
"""Covers the default intervals of compaction, uploads and backups, and the grace period before a deletion."""
_OLDER_BROKER_GAP: Final = (
    f"a broker runs an older version, which {Capability.JSON_KEYS.older_behavior}: upgrade all brokers to "
    f"{Capability.JSON_KEYS.release} or newer first"
)
_FITS_NO_SCHEMA: Final = (
    "the key matches no key schema of {}: enter the key in the format that `topic consume -f json` prints"
)

FileSearch = Callable[[StoredKeyQuery], Awaitable[KeyInFiles | None]]
"""Searches the files and objects of a topic. Returns None if the cluster cannot. Raises `ClusterRefusedError`."""


class ErasureStep(Enum):
    PLAN = auto()
    WRITE = auto()
    CHECK = auto()
    """Only this step searches all files and objects, and so can tell that no value is left."""


async def erase_key(
    cluster: ClusterQueries,
    search_files: FileSearch,
    reader: RecordReader,
    key: bytes,
    step: ErasureStep,
    *,
    seconds: float = math.inf,
) -> KeyErasure:
    """Finds the copies of a key, and erases them if `step` is WRITE.

    `seconds` limits each search. Raises `ClusterRefusedError`, `QuotaUsedUp`.
    """
    topic = reader.topic
    config = await topic_config_of(cluster, topic)
    if not config.compacts:
        reason = (
            f"{topic} is not compacted, so a tombstone would erase nothing: use `topic trim`, or wait for retention"
        )
        raise ClusterRefusedError(reason, CONFLICT)
    if config.sprawl_link:
        raise ClusterRefusedError(f"{topic} is a mirror: erase the key at the source of its link", CONFLICT)
    survey = KeySurvey(cluster, reader, key, seconds, settings=config.key_settings)
    stored, search = await survey.stored()
    gaps = [*search.gaps(topic), *survey.key.changed_matches()]
    if search.held_back:
        gaps.append(
            f"partitions {', '.join(map(str, search.held_back))} have records after an open transaction, which cannot "
            "be read yet: try again when the transaction has ended"
        )
    notes = list(_notes(topic, config))
    is_check = step is ErasureStep.CHECK
    in_files = KeyInFiles([], [])
    forms = sorted({*survey.key.framed(), *(bytes(form.last.key or b"") for form in stored)} - {key})
    query = StoredKeyQuery(topic, key, forms, min(seconds, LONGEST_SEARCH_SECONDS))
    if is_check or config.sprawl_table_mode != "off":
        in_files = await _search_files(search_files, with_fields(query, only_table=not is_check))
        (gaps if is_check or not stored else notes).extend(in_files.unsearched)
    if in_files.removed_versions:
        notes.append(f"old versions of segments with the key were permanently deleted: {in_files.removed_versions}")
    if is_check and config.sprawl_deliver_to:
        gaps.append("the index of a delay topic cannot be searched")
    may_be_mistyped = not stored and not in_files.values and survey.key.fits_no_key
    if may_be_mistyped:
        set_aside = await _search_set_aside(search_files, query, SetAsideAction.SEARCH, notes)
        if not set_aside.values:
            reason = _FITS_NO_SCHEMA.format(topic)
            if not set_aside.deleted_topics:  # their keys may have other schemas
                raise ClusterRefusedError("; ".join([reason, *survey.key.changed_matches()]), NOT_FOUND)
            notes.append(reason)
    if not is_check:
        in_files = await _only_certain_matches(survey, reader, in_files)
    only_in_table = _only_in_table(stored, in_files)
    tombstones = [*(tombstone_for(form) for form in stored if form.is_live), *map(_tombstone_for_rows, only_in_table)]
    if step is ErasureStep.WRITE and tombstones:
        await Writer(cluster, topic, Codec.NONE).write(tombstones)
    copies = list(_copies(stored, in_files, config, cluster.now_ms(), step))
    if overdue := sorted(
        {copy.place for copy in copies if copy.records and (copy.gone_by or FOREVER) < cluster.now_ms()}
    ):
        notes.append(f"the erasure is overdue ({', '.join(overdue)}): if this lasts, run `sprawl-admin cluster doctor`")
    has_values = any(copy.records for copy in copies)

    if is_check:
        notes += _advice_after_check(in_files)
    else:
        is_write = step is ErasureStep.WRITE
        action = SetAsideAction.ERASE if is_write else SetAsideAction.SEARCH
        set_aside = await _search_set_aside(search_files, query, action, notes)
        (notes if stored else gaps).extend(
            [*set_aside.unsearched, *deleted_topic_warnings(topic, set_aside.deleted_topics)]
        )
        notes += _set_aside_notes(set_aside, step)
        copies += _set_aside_copies(set_aside, cluster.now_ms())
        has_values |= bool(set_aside.values) and not is_write
    gaps = [gap for index, gap in enumerate(gaps) if not any(gap in earlier for earlier in gaps[:index])]
    notes = [note for note in dict.fromkeys(notes) if not any(note in gap for gap in gaps)]
    is_readable = has_values or (None if gaps or not is_check else False)
    return KeyErasure(copies, is_readable, gaps, notes, survey.key.format)


async def _only_certain_matches(survey: KeySurvey, reader: RecordReader, in_files: KeyInFiles) -> KeyInFiles:
    """Drops the table's rows that an older broker has mistaken for the key, and rejects an ambiguous key.

    Raises `ClusterRefusedError`.
    """

    def is_match(rows: StoredValues) -> bool:
        tombstone = _tombstone_for_rows(rows)
        is_key = survey.key.is_key_of(Record(0, 0, tombstone.key, None, list(tombstone.headers)))
        return is_key or reader.codecs is None  # only the brokers may have access to the registry

    values = await reader.run(lambda: list(filter(is_match, in_files.values)))
    if len(keys := survey.key.distinct_matches()) > 1:
        spellings = " or ".join(key.exact_spelling for key in keys)
        reason = (
            f"{len(keys)} different keys of {reader.topic} have these fields, for example in different record types: "
            f"choose one with --base64 and the key {spellings}. `topic get --base64` shows their records"
        )
        raise ClusterRefusedError(reason, CONFLICT)
    return with_fields(in_files, values=values)


async def _search_set_aside(
    search: FileSearch, query: StoredKeyQuery, action: SetAsideAction, notes: list[str]
) -> KeyInFiles:
    """Searches the set-aside copies. If no broker serves the request, it only adds to `notes`.

    That is no error, because tombstones also work without HTTP, and on Kafka.
    """

    async def search_if_served(part: StoredKeyQuery) -> KeyInFiles:
        reason = "this requires a release after Sprawl 0.9, and a broker with --http"
        try:
            if (in_files := await search(part)) is not None:
                return in_files
        except ClusterRefusedError as error:
            reason = str(error).rstrip(".")
        if (note := f"set-aside copies were not searched: {reason}") not in notes:
            notes.append(note)
        return KeyInFiles([], [], compares_json_keys=True)

    return await _search_files(search_if_served, with_fields(query, set_aside=action))


async def _search_files(search: FileSearch, query: StoredKeyQuery) -> KeyInFiles:
    """Splits the key's encodings into as many searches as the broker's limit requires."""
    values: dict[tuple[object, ...], StoredValues] = {}
    damaged: dict[tuple[int, str], DamagedStrayFile] = {}
    unsearched: list[str] = []
    deleted_topics: list[UUID] = []
    removed_versions = 0
    batch_size = MAX_SEARCHED_KEYS - 1
    for start in range(0, max(len(query.forms), 1), batch_size):
        result = await _search_batch(search, with_fields(query, forms=query.forms[start : start + batch_size]))
        for row in result.values:
            values[row.place, row.partition, row.node, row.key, row.schema_header, listed_separately(row.file)] = row
        damaged |= {(row.node, row.file): row for row in result.damaged}
        unsearched += result.unsearched
        deleted_topics = result.deleted_topics
        removed_versions += result.removed_versions
    return KeyInFiles(
        list(values.values()),
        list(dict.fromkeys(unsearched)),
        removed_versions,
        damaged=list(damaged.values()),
        deleted_topics=deleted_topics,
    )


async def _search_batch(search: FileSearch, query: StoredKeyQuery) -> KeyInFiles:
    reason = "this requires Sprawl 0.6 or later, and a broker with --http"
    try:
        if (in_files := await search(query)) is not None:
            if query.has_json_key and not in_files.compares_json_keys:
                in_files.unsearched.append(_OLDER_BROKER_GAP)
            return in_files
    except ClusterRefusedError as refusal:
        reason = str(refusal).rstrip(".")
    places = "the table was" if query.only_table else "disks, buckets and tables were"
    return KeyInFiles([], [f"{places} not searched: {reason}"])


def _only_in_table(stored: Sequence[KeyInPartition], in_files: KeyInFiles) -> list[StoredValues]:
    """Returns the key's forms that only the table has, because it keeps rows that retention deleted from the topic."""
    in_topic = {(form.partition, bytes(form.last.key or b"")) for form in stored}
    in_table = (rows for rows in in_files.values if rows.place == "table")
    return [rows for rows in in_table if (rows.partition, b64decode(rows.key)) not in in_topic]


def _tombstone_for_rows(rows: StoredValues) -> RecordLine:
    headers = () if rows.schema_header is None else ((RecordPart.KEY.header, b64decode(rows.schema_header)),)
    return RecordLine(b64decode(rows.key), None, headers, rows.partition)


def _copies(
    stored: Sequence[KeyInPartition], in_files: KeyInFiles, config: TopicConfig, now_ms: int, step: ErasureStep
) -> Iterator[KeyCopy]:
    only_in_table = _only_in_table(stored, in_files)
    times = [now_ms if form.is_live or only_in_table else form.last.timestamp for form in stored]
    delays_ms = _delays_ms(config)
    gone_by = {place: max(times, default=now_ms) + delay for place, delay in delays_ms.items() if delay < FOREVER}
    new_tombstone: Literal["written", "missing"] = "written" if step is ErasureStep.WRITE else "missing"
    for form in stored:
        tombstone = new_tombstone if form.is_live else "present"
        yield KeyCopy(
            "partition",
            form.partition,
            form.values,
            form.last.timestamp,
            tombstone,
            gone_by.get("partition"),
            key=_spelling(bytes(form.last.key or b"")),
        )
    for values in in_files.values:
        copy = KeyCopy(values.place, values.partition, values.records, node=values.node, file=values.file)
        copy.key = _spelling(b64decode(values.key))
        if values in only_in_table:
            copy.tombstone = new_tombstone
        if (stored or values.place == "table") and not listed_separately(values.file):
            copy.gone_by = gone_by.get(values.place)
        yield copy
    places = {values.place for values in in_files.values}
    count = None if in_files.unsearched else 0
    if config.remote_storage_enable and stored and "tier" not in places:
        yield KeyCopy("tier", records=count if step is ErasureStep.CHECK else None, gone_by=gone_by.get("tier"))
    if config.sprawl_table_mode != "off" and (stored or in_files.unsearched) and "table" not in places:
        yield KeyCopy("table", records=count, gone_by=gone_by.get("table"))


def _set_aside_copies(set_aside: KeyInFiles, now_ms: int) -> Iterator[KeyCopy]:
    for values in set_aside.values:
        key = _spelling(b64decode(values.key))
        yield KeyCopy(
            "disk", values.partition, values.records, gone_by=now_ms, node=values.node, file=values.file, key=key
        )
    for damaged in set_aside.damaged:
        yield KeyCopy("disk", damaged.partition, gone_by=now_ms, node=damaged.node, file=damaged.file)


def _set_aside_notes(set_aside: KeyInFiles, step: ErasureStep) -> Iterator[str]:
    removal = "were permanently removed" if step is ErasureStep.WRITE else "would be permanently removed"
    if set_aside.values:
        yield f"the key's values {removal} from the listed set-aside files, which keep their other records"
    if set_aside.damaged:
        yield f"damaged bytes {removal} from the listed set-aside files, because they may contain the key"
    if set_aside.unsearched and step is ErasureStep.WRITE:
        yield "set-aside copies may still contain the key: fix the reported cause, and repeat the command"


def _advice_after_check(in_files: KeyInFiles) -> Iterator[str]:
    if in_files.damaged or any(is_set_aside(values.file) for values in in_files.values):
        yield "compaction does not reach set-aside copies (`*-stray`): run `topic erase --yes` again"
    if any(is_kept_by_repair(values.file) for values in in_files.values):
        yield "a running repair keeps the key in `damaged-copy`: repeat the check when the replica is in sync"


def _spelling(key: bytes) -> ShownBytes:
    text = key.decode(errors="surrogateescape")
    return text if text.isprintable() else Base64Bytes(b64encode(key).decode())


def _delays_ms(config: TopicConfig) -> dict[str, int]:
    """Returns the time from a tombstone until the values are gone, where the topic's settings determine it."""
    lag_ms = config.max_compaction_lag_ms
    delays_ms = {"disk": lag_ms + config.file_delete_delay_ms + _ROUNDS_MS}
    if config.is_backed_up:  # consumers read the tier, too
        delays_ms["partition"] = delays_ms["tier"] = 2 * lag_ms + _ROUNDS_MS
    elif not config.remote_storage_enable:
        delays_ms["partition"] = lag_ms + _ROUNDS_MS
    if config.sprawl_table_mode != "off" and config.sprawl_table_erase_lag_ms >= 0:
        delays_ms["table"] = config.sprawl_table_erase_lag_ms + config.sprawl_table_target_lag_ms
    return delays_ms


def _notes(topic: str, config: TopicConfig) -> Iterator[str]:
    if config.max_compaction_lag_ms == FOREVER:
        command = f"sprawl-admin config alter topic {topic} --set max.compaction.lag.ms=86400000"
        yield f"compaction has no time limit; to set one, run `{command}`"
    if config.sprawl_table_mode != "off" and config.sprawl_table_erase_lag_ms < 0:
        command = f"sprawl-admin config alter topic {topic} --set sprawl.table.erase.lag.ms=86400000"
        yield f"the table keeps all rows of the key; to enable erasure in the table, run `{command}`"
    if config.sprawl_deliver_to:
        yield f"delivered records are in {config.sprawl_deliver_to}: erase the key there, too"
