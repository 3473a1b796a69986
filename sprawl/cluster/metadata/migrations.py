"""Reads what controllers of earlier releases have left in the metadata log.

Those of 0.6.0 and earlier applied a change to their own image before they encoded it. If encoding failed, the change
never reached the log, but later records could refer to it, such as a leader election for a topic that was never
created. They could also write strings that no broker can parse. Skipping such records is safe, because the change was
never acknowledged. The decision depends only on the log, so all brokers skip the same records.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence
from typing import Final

from sprawl.cluster.metadata.delta import DeltaError, ImageDelta, apply
from sprawl.cluster.metadata.features import ENCODED_PROPOSALS
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.records import (
    AccessControlEntryRecord,
    ClientQuotaRecord,
    ConfigRecord,
    DelegationTokenRecord,
    MetadataRecord,
    NewerRecordError,
    NoOpRecord,
    RemoveUserScramCredentialRecord,
    TopicRecord,
    UnreadableRecordError,
    UserScramCredentialRecord,
    decode,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.text import MAX_TEXT_BYTES

log = logging.getLogger(__name__)

_ADVICE: Final = "See docs/upgrade-notes.md#the-metadata-log-cannot-be-replayed"
_WITH_CLIENT_TEXT: Final = {
    kind.RECORD_KEY: kind.__name__
    for kind in (
        ConfigRecord,
        AccessControlEntryRecord,
        ClientQuotaRecord,
        DelegationTokenRecord,
        UserScramCredentialRecord,
        RemoveUserScramCredentialRecord,
    )
}
_STOP_CODES: Final = {
    "the link's settings exclude it": "excluded",
    "the topic was deleted at the source, or the link is no longer authorized to describe it": "source-gone",
    "the topic was deleted and created again at the source": "recreated",
}


def stop_code(reason: str) -> str:
    """Returns the state of a stopped mirror for which version 0.1 has stored only a sentence."""
    return _STOP_CODES.get(reason, "diverged")


def decode_logged(value: Buffer) -> MetadataRecord:
    """Parses a record that was read from the log, and skips an oversized string. Raises `UnreadableRecordError`."""
    try:
        return decode(value)
    except NewerRecordError:
        raise
    except UnreadableRecordError:
        if len(value) <= MAX_TEXT_BYTES or (kind := _WITH_CLIENT_TEXT.get(value[1])) is None:
            raise
        log.warning(
            "metadata log: skipped 1 %s of %d bytes, because an older controller stored a string of more than %d "
            "bytes in it. %s",
            kind,
            len(value),
            MAX_TEXT_BYTES,
            _ADVICE,
        )
        return NoOpRecord()


def apply_logged(image: MetadataImage, records: Sequence[MetadataRecord], *, offset: int, epoch: int) -> MetadataImage:
    """Applies a batch that was read from the log, without its orphaned records. Raises `DeltaError`.

    Once all registered brokers are newer than 0.6.0, nothing is skipped, because an inconsistency is an unknown bug.
    """
    try:
        return apply(image, records, offset=offset, epoch=epoch)
    except DeltaError as error:
        if all(ENCODED_PROPOSALS in broker.features for broker in image.brokers.values()):
            raise
        consistent, skipped = _split_orphans(image, records)
        kinds = Counter(type(record).__name__ for record in skipped)
        log.warning(
            "metadata log: skipped %s in the batch that ends at offset %d (%s), because they depend on a change that "
            "an older controller failed to write. %s",
            ", ".join(f"{count} {kind}" for kind, count in kinds.items()),
            offset,
            error,
            _ADVICE,
        )
        return apply(image, consistent, offset=offset, epoch=epoch)


def _split_orphans(
    image: MetadataImage, records: Sequence[MetadataRecord]
) -> tuple[list[MetadataRecord], list[MetadataRecord]]:
    """Returns the records that are consistent with the image, and the others."""
    delta = ImageDelta(image)
    consistent: list[MetadataRecord] = []
    skipped: list[MetadataRecord] = []
    duplicates: set[tuple[int, str]] = set()
    """Topics that were created a second time. The new settings must not change the existing topic."""
    for record in records:
        if isinstance(record, ConfigRecord) and (record.resource_type, record.resource_name) in duplicates:
            skipped.append(record)
            continue
        try:
            delta.add(record)
        except DeltaError:
            skipped.append(record)
            if isinstance(record, TopicRecord):
                duplicates.add((ConfigKind.TOPIC, record.name))
        else:
            consistent.append(record)
    return consistent, skipped
