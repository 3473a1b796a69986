"""Reads the batches of the metadata log and its snapshots."""

from __future__ import annotations

from collections.abc import Iterator

from sprawl.cluster.metadata.migrations import decode_logged
from sprawl.cluster.metadata.records import (
    MAX_BATCH_BYTES,
    Control,
    MetadataBatch,
    MetadataRecord,
    NewerRecordError,
    UnreadableRecordError,
    decode_control,
)
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import check_crc, headers, records_of


def read_batches(buffer: Buffer) -> Iterator[MetadataBatch]:
    """Validates and yields each batch in `buffer`. Raises `UnreadableRecordError` with the offset."""
    try:
        batch_headers = headers(buffer)
    except ProtocolError as problem:
        raise UnreadableRecordError(f"a record batch of the metadata log is malformed: {problem}") from problem
    for position, header in batch_headers:
        location = f"offset {header.base_offset} of the metadata log"
        if not check_crc(buffer, position, header):
            raise UnreadableRecordError(f"the batch at {location} has a wrong checksum")
        records: list[MetadataRecord] = []
        controls: list[Control] = []
        try:
            for record in records_of(buffer, position, MAX_BATCH_BYTES):
                location = f"offset {record.offset} of the metadata log"
                if header.is_control:
                    controls.append(decode_control(record))
                else:
                    records.append(decode_logged(record.value or b""))
        except NewerRecordError as problem:
            raise NewerRecordError(
                f"the record at {location} cannot be read: {problem}. A newer version of Sprawl wrote it: start that "
                "version. The broker cannot skip the record, because later records depend on it"
            ) from problem
        except (UnreadableRecordError, ProtocolError) as problem:
            raise UnreadableRecordError(f"the record at {location} cannot be read: {problem}") from problem
        yield MetadataBatch(
            header.base_offset,
            header.last_offset,
            header.partition_leader_epoch,
            header.max_timestamp,
            records,
            controls,
        )
