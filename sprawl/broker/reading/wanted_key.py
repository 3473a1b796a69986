"""Recognizes a key in all its encodings: as it was typed, as JSON, and as any schema in the registry encodes it.

Each record identifies its schema, so no subject, strategy or version has to be guessed. `key_identities.py` defines
which keys are equal.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from typing import Any, Final

from sprawl.base.schemas.avro import AvroCodec
from sprawl.base.schemas.avro_types import AvroRecord
from sprawl.base.schemas.compiled import SchemaCodec
from sprawl.base.schemas.errors import SchemaError
from sprawl.base.schemas.exact_json import exact_number
from sprawl.base.schemas.framing import Framed, RecordPart, SchemaId, headers_of, unframe
from sprawl.base.schemas.json_schema import JsonSchemaCodec
from sprawl.broker.reading.batches import BatchPiece
from sprawl.broker.reading.key_identities import (
    JsonSpellings,
    KeyIdentities,
    has_variable_decimals,
    read_json_key,
    schemaless_identity,
    without_nulls,
)
from sprawl.broker.reading.loaded_codecs import LoadedCodecs, is_undecided
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.records import Record

_KEY: Final = RecordPart.KEY
_ID_BYTES: Final = 5
"""A byte 0, and an id of four bytes."""
_MAX_SCANNED_FORMS: Final = 16
"""Each form costs a scan of the piece. With more forms, it is cheaper to look up the key of every record."""


class WantedKey:
    """The methods raise `SchemaNeeded`."""

    def __init__(self, typed: bytes, codecs: LoadedCodecs | None, forms: Collection[bytes] = ()) -> None:
        """Wraps a key as the user typed it. `forms` lists other known encodings of the same key."""
        self.typed: Final = typed
        self._forms = frozenset((typed, schemaless_identity(typed), *forms))
        self._unknown_schemas: set[SchemaId] = set()
        self._has_seen_plain_keys = False
        self._codecs = codecs
        self._meanings: list[Any] | None = None
        self._seen: dict[SchemaId, SchemaCodec] = {}
        self._encodings: dict[SchemaId, set[bytes]] = {}
        self.problem = ""
        """Reason why some keys with a schema could not be compared."""

    @property
    def fits_no_key(self) -> bool:
        """Returns True if all keys so far have a schema, and none of these schemas can encode this key."""
        has_others = self._has_seen_plain_keys or self._unknown_schemas or self.problem
        return bool(self._encodings) and not has_others and not any(self._encodings.values())

    @property
    def is_outdated(self) -> bool:
        """Returns True if keys were compared before a later Avro schema gave a default to a field that they lack."""
        identities = KeyIdentities(self._seen)
        return any(
            encodings != _encodings_of(self._values(), self._seen[schema], identities)
            for schema, encodings in self._encodings.items()
        )

    def restart(self) -> None:
        """Prepares for another search of the same records, with the defaults of all schemas seen so far."""
        self._encodings.clear()

    def framed(self) -> Iterator[bytes]:
        """Yields the encoded key with its schema ID prefix, for each schema seen so far."""
        for schema, encodings in self._encodings.items():
            if isinstance(schema, int):
                yield from (schema.to_bytes(_ID_BYTES) + encoding for encoding in encodings)

    def doubts(self) -> Iterator[str]:
        """Yields the reasons why keys so far may be this one, although they were not recognized."""
        if self.problem:
            yield f"keys with a schema were not compared: {self.problem}"
        if self.is_outdated:
            yield "some versions of the key schema lack a field that has a default: enter the key without that field"
        known = {int.from_bytes(form[:_ID_BYTES]) for form in self._forms}
        is_text = self.typed.decode(errors="surrogateescape").isprintable()
        if is_text and (unknown := self._unknown_schemas - known):
            yield (
                f"some keys are binary, or use schema {min(map(str, unknown))}, which the brokers cannot resolve: "
                "specify the key in base64, or set sprawl.schema.registry.url"
            )

    def may_be_in(self, piece: BatchPiece) -> bool:
        """Returns False if no record of the piece has the key, without an object for each record."""
        if len(self._forms) > _MAX_SCANNED_FORMS or piece.may_have(self._forms):
            return True
        content = bytes(piece.content)
        if self._codecs is None and not self.typed.startswith(b"{") and b'"payload"' not in content:
            return False
        try:
            keys = [key for some in keyed_records(content, piece.count) for key in some.keys if key]
        except ProtocolError:
            return True  # iterating over the records reports the corruption
        fronts = {key[:_ID_BYTES] for key in keys}
        if any(front.startswith(b"{") for front in fronts) and any(map(self._spellings.has_key, keys)):
            return True
        if self._codecs is None:
            return False
        if _KEY.header.encode() in content or any(front[0] == 1 for front in fronts):  # by a GUID
            return True
        self._has_seen_plain_keys |= any(front[0] or len(front) < _ID_BYTES for front in fronts)
        for front in sorted(front for front in fronts if front[0] == 0 and len(front) == _ID_BYTES):
            schema = int.from_bytes(front)
            codec = self._codec(schema)
            if isinstance(codec, JsonSchemaCodec) or (codec is not None and has_variable_decimals(codec)):
                return True
            if codec is not None and piece.may_have(front + data for data in self._encoded(schema, codec)):
                return True
        return False

    def is_key_of(self, record: Record) -> bool:
        if record.key is None or bytes(record.key) in self._forms:
            return record.key is not None
        try:
            framed = unframe(_KEY, bytes(record.key), headers_of(record))
            codec = self._codec(framed.schema)
            if isinstance(codec, JsonSchemaCodec):  # JSON has many spellings
                self._encoded(framed.schema, codec)  # for `fits_no_key` and `framed`
                return self._spellings.has_value(codec.decode(framed)[0])
            if codec is not None and has_variable_decimals(codec):
                wanted = self._encoded(framed.schema, codec)
                identities = KeyIdentities({framed.schema: codec})
                return not wanted.isdisjoint(_encodings_of([codec.decode(framed)[0]], codec, identities))
        except SchemaError:  # the key has no schema in the registry
            self._has_seen_plain_keys = True
            return self._spellings.has_key(bytes(record.key))
        return codec is not None and _encoding_of(framed) in self._encoded(framed.schema, codec)

    @cached_property
    def _spellings(self) -> JsonSpellings:
        return JsonSpellings(self._values())

    def _codec(self, schema: SchemaId) -> SchemaCodec | None:
        try:
            return None if self._codecs is None else self._codecs.codec(_KEY, schema)
        except SchemaError as problem:
            if is_undecided(problem):
                self.problem = str(problem)
            else:
                self._unknown_schemas.add(schema)
            return None

    def _encoded(self, schema: SchemaId, codec: SchemaCodec) -> set[bytes]:
        """Returns the key as each message of the schema has it, without the id."""
        if schema not in self._encodings:
            self._seen[schema] = codec
            self._add_schemas_of_forms()
            self._encodings[schema] = _encodings_of(self._values(), codec, KeyIdentities(self._seen))
        return self._encodings[schema]

    def _add_schemas_of_forms(self) -> None:
        """Adds the schemas that an earlier search has seen, because their defaults apply to all versions."""
        assert self._codecs is not None, "a key with a schema was seen"
        for form in self._forms:
            with suppress(SchemaError):
                schema = unframe(_KEY, form, ()).schema
                self._seen[schema] = self._codecs.codec(_KEY, schema)

    def _values(self) -> list[Any]:
        """Returns the values that the typed bytes may stand for: text, JSON, or a key with a schema."""
        if self._meanings is None:
            values = read_json_key(self.typed)[1][:1]
            with suppress(ValueError, RecursionError):  # invalid UTF-8 is not text
                text = self.typed.decode()
                values.append(text)
                values.append(json.loads(text, parse_float=exact_number))
            if self._codecs is not None:
                with suppress(SchemaError):
                    values.append(self._codecs.decode(Record(0, 0, self.typed, None), _KEY).value)
            self._meanings = [*values, *map(_without_nested_nulls, values)]
        return self._meanings


def _without_nested_nulls(value: Any) -> Any:
    """Keeps the key's own null fields, because an Avro schema would replace a missing one by its default."""
    return {name: without_nulls(inner) for name, inner in value.items()} if isinstance(value, dict) else value


def _encodings_of(values: Iterable[Any], codec: SchemaCodec, identities: KeyIdentities) -> set[bytes]:
    if isinstance(codec, AvroCodec) and isinstance(codec.type, AvroRecord):
        values = [identities.in_version(codec.type, value) for value in values if isinstance(value, dict)]
    else:
        values = [spelling for value in values for spelling in (value, without_nulls(value))]
    encodings = set()
    for value in values:
        for message in ("", *codec.record_names()):
            with suppress(SchemaError, UnicodeEncodeError):  # the key is of another type
                encodings.add(b"".join(codec.encode(value, message)))
        with suppress(SchemaError, UnicodeEncodeError):
            if isinstance(codec, AvroCodec) and codec.with_connect_types is not None:  # dates as displayed
                encodings.add(codec.with_connect_types.encode(value, "")[1])
    return encodings


def _encoding_of(framed: Framed) -> bytes:
    return (framed.header or b"") + framed.data
