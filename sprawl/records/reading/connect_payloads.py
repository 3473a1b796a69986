"""Returns what record lists show for Kafka Connect's data: the payload, with decimals, dates and times as text."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.connect import read_envelope, with_variable_decimals
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import PARTS, RecordPart, unframe
from sprawl_protocol.records import Record

RecordPayloads = dict[RecordPart, Any]


def connect_payloads(record: Record, codecs: LoadedCodecs | None) -> RecordPayloads:
    """Returns only the parts that have Connect's envelope or Debezium's Avro types. Raises `SchemaNeeded`."""
    payloads = {}
    for part in PARTS:
        data = bytes(getattr(record, part) or b"")
        if envelope := read_envelope(data):
            payloads[part] = envelope.type.decode(envelope.payload)
        elif data and codecs is not None:
            with suppress(SchemaError, RecursionError):  # the part is shown as usual, with the reason
                framed = unframe(part, data, record.headers)
                codec = codecs.codec(part, framed.schema, record)
                if isinstance(codec, AvroCodec) and codec.with_connect_types is not None:
                    payloads[part] = with_variable_decimals(codec.with_connect_types.decode(framed)[0])
    return payloads
