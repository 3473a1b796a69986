"""Detects when a record would go to a different partition than earlier records with the same key."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import visible_topic_config
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.offsets import leaders_of
from sprawl.operations.records.key_search import KeyInPartition, KeySurvey
from sprawl.operations.records.record_lines import RecordLine
from sprawl.records.reading.reader import RecordReader
from sprawl.records.schemas.framing import Header
from sprawl_protocol.keys import partition_of

_QUICK_SECONDS: Final = 0.3


@dataclass(frozen=True, slots=True)
class KeyElsewhere:
    forms: Sequence[KeyInPartition] = ()
    """Values of the key that the record does not replace: in other partitions, or under other bytes."""
    gap: str = ""
    """The reason why there may be more."""
    is_only_there: bool = False

    def warning(self, *, has_tombstones: bool) -> str:
        partitions = ", ".join(dict.fromkeys(str(form.partition) for form in self.forms))
        if has_tombstones and self.gap:
            return (
                f"other partitions may still contain the key, because {self.gap}. `topic erase --check` finds those "
                "partitions"
            )
        if has_tombstones:
            return (
                partitions
                and f"the key has values in partitions {partitions}, so a tombstone is written to each of them"
            )
        return partitions and (
            f"partitions {partitions} have earlier records of a key that now maps to a different partition. Consumers "
            "may read the key out of order, and compaction keeps a value in each partition: choose the partition "
            "with --partition"
        )


async def find_elsewhere(
    cluster: ClusterQueries, reader: RecordReader, line: RecordLine, *, is_thorough: bool
) -> KeyElsewhere:
    """Finds values that a record would not replace. Unless `is_thorough`, it searches only a large topic's tail."""
    assert line.key is not None
    try:
        count = len(await leaders_of(cluster, [reader.topic]))
        if count == 1 and not is_thorough:
            return KeyElsewhere()
        seconds = math.inf if is_thorough else _QUICK_SECONDS
        config = await visible_topic_config(cluster, reader.topic)
        survey = KeySurvey(cluster, reader, line.key, seconds, settings=config.key_settings)
        stored, search = await survey.stored()
    except ClusterRefusedError as refusal:  # a producer need not have permission to read
        return KeyElsewhere(gap=f"the topic cannot be searched ({refusal})")
    if len(survey.key.distinct_matches()) > 1:
        return KeyElsewhere(gap="keys of several record types have these fields")
    partition = partition_of(line.key, count) if line.partition is None else line.partition
    forms = [
        form
        for form in stored
        if form.is_live and (form.partition != partition or (is_thorough and form.last.key != line.key))
    ]
    gap = next(search.gaps(reader.topic), "")
    return KeyElsewhere(forms, gap, is_only_there=not gap and 0 < len(forms) == sum(form.is_live for form in stored))


def tombstone_for(form: KeyInPartition, headers: Sequence[Header] = ()) -> RecordLine:
    last = RecordLine.of(form.last)
    return RecordLine(last.key, None, (*headers, *last.headers), form.partition)
