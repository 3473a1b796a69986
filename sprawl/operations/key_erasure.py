"""Erases a key from a compacted topic: a tombstone for each partition and each form of the key that has a value."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from sprawl.config.topics import FOREVER, TopicConfig
from sprawl.contract.records import KeyCopy, KeyErasure
from sprawl.metadata.own_settings import OwnTopicSettings
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import settings_of
from sprawl.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.operations.key_search import KeyInPartition, KeySurvey
from sprawl.operations.moved_keys import tombstone_for
from sprawl.operations.record_lines import RecordLine
from sprawl.operations.record_writing import Writer
from sprawl.reading.reader import RecordReader
from sprawl_protocol.compression import Codec


async def erase_key(
    cluster: ClusterQueries, reader: RecordReader, key: bytes, *, execute: bool, seconds: float = math.inf
) -> KeyErasure:
    """Only plans without `execute`. `seconds` limits the search. Raises `ClusterRefusedError`, `QuotaUsedUp`."""
    topic = reader.topic
    described = {setting.name: setting.value for setting in await settings_of(cluster, "topic", topic) if setting.value}
    config = OwnTopicSettings.described(described).in_force(None)
    if not config.compacts:
        reason = (
            f"{topic} is not compacted, so a tombstone would erase nothing: use `topic trim`, or wait for retention"
        )
        raise ClusterRefusedError(reason, CONFLICT)
    if config.sprawl_link:
        raise ClusterRefusedError(f"{topic} is a mirror: erase the key at the source of its link", CONFLICT)
    stored, search = await KeySurvey(cluster, reader, key, seconds).stored()
    gaps = list(search.gaps(topic))
    if search.held_back:
        gaps.append(f"partitions {', '.join(map(str, search.held_back))} have records behind an open transaction")
    has_table = config.sprawl_table_mode != "off"
    tombstones = [tombstone_for(form) for form in stored if form.is_live]
    if has_table and not stored:  # a table keeps rows that retention has deleted from the topic
        tombstones.append(RecordLine(key, None))
    if execute and tombstones:
        await Writer(cluster, topic, Codec.NONE).write(tombstones)
    now_ms = cluster.now_ms()
    copies = list(_copies(stored, config, now_ms, is_done=execute))
    may_be_in_table = has_table and (copies[-1].gone_by is None or copies[-1].gone_by > now_ms)
    readable = any(form.values for form in stored) or (None if gaps or may_be_in_table else False)
    return KeyErasure(copies, readable, gaps, list(_notes(topic, config)))


def _copies(stored: Sequence[KeyInPartition], config: TopicConfig, now_ms: int, *, is_done: bool) -> Iterator[KeyCopy]:
    """The table comes last."""
    erased_ms = max((now_ms if form.is_live else form.last.timestamp for form in stored), default=now_ms)
    lag_ms = config.max_compaction_lag_ms

    def after(delay_ms: int) -> int | None:
        return erased_ms + delay_ms if 0 <= delay_ms < FOREVER else None

    for form in stored:
        copy = KeyCopy("partition", form.partition, form.values, form.last.timestamp, "present", after(lag_ms))
        if form.is_live:
            copy.tombstone = "written" if is_done else "missing"
        yield copy
    if config.remote_storage_enable and stored:
        yield KeyCopy("tier", gone_by=after(2 * lag_ms) if config.is_backed_up else None)
    if config.sprawl_table_mode != "off":
        erase_lag_ms = config.sprawl_table_erase_lag_ms
        yield KeyCopy(
            "table", gone_by=None if erase_lag_ms < 0 else after(erase_lag_ms + config.sprawl_table_target_lag_ms)
        )


def _notes(topic: str, config: TopicConfig) -> Iterator[str]:
    if config.max_compaction_lag_ms == FOREVER:
        command = f"sprawl-admin config alter topic {topic} --set max.compaction.lag.ms=86400000"
        yield f"compaction has no time limit: `{command}`"
    if config.sprawl_table_mode != "off":
        if config.sprawl_table_erase_lag_ms < 0:
            command = f"sprawl-admin config alter topic {topic} --set sprawl.table.erase.lag.ms=86400000"
            yield f"the table keeps all rows of the key: `{command}`"
        else:
            yield "the table is not searched: its time follows from the tombstones in the topic"
    if config.sprawl_deliver_to:
        yield f"delivered records are in {config.sprawl_deliver_to}: erase the key there, too"
