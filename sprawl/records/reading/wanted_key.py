"""Finds the records of a key that a user has entered, by comparing the identities of `key_identities.py`.

Bytes with a schema or with Connect's envelope are one key. Text and plain JSON are also read in each version of the
topic's keys, and so can stand for several.

A search learns the versions while it reads. It therefore remembers the few keys that are similar to the wanted one, and
judges them again at its end.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, NamedTuple

from sprawl.base.config.formats import DEFAULT_KEY_SETTINGS, KEY_FORMAT, KeyFormat, KeySettings
from sprawl.base.contract.formats import ResolvedFormat
from sprawl.records.reading.batches import BatchPiece
from sprawl.records.reading.key_format import (
    PREFIX_BYTES,
    SCHEMA_ADVICE,
    KeyEvidence,
    KeySchemas,
    framed_key,
    schema_header,
)
from sprawl.records.reading.key_identities import KeyIdentities, is_too_deep, read_json_key
from sprawl.records.reading.key_shapes import KeyEncoding, KeyShape, ShapeRules, connect_shape
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.similar_keys import SimilarKeys
from sprawl.records.schemas.compiled import SchemaCodec
from sprawl.records.schemas.connect import SCHEMALESS, ConnectType
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import COMPACT, exact_number, write_json
from sprawl.records.schemas.framing import RecordPart, SchemaId
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.records import Record

_ID_BYTES: Final = PREFIX_BYTES[b"\0"]
_MAX_EXAMPLES: Final = 10
_MAX_SCANNED_FORMS: Final = 16
"""Each form costs a scan of the piece. With more forms, it is cheaper to look up the key of every record."""
_MAX_SIMILAR_KEYS: Final = 10_000
_MAX_CONNECT_TYPES: Final = 1000


class KeyOfRecord(NamedTuple):
    key: bytes
    header: bytes | None

    @property
    def exact_spelling(self) -> str:
        """Returns an argument for `--base64` that stands for this key and no other."""
        parsed = None if self.header else read_json_key(self.key)
        is_plain_json = parsed is not None and parsed.kind is None
        spelling = b'{"schema":null,"payload":%b}' % self.key if is_plain_json else (self.header or b"") + self.key
        return b64encode(spelling).decode()


@dataclass(slots=True)
class _Sighting:
    was_matched: bool
    has_value: bool = False


class _Readings:
    """The identities that the entered key stands for, given some schemas."""

    def __init__(self, typed: bytes, identities: KeyIdentities, connect_types: Collection[ConnectType]) -> None:
        self.identities = identities
        self.wanted = {identities.of_key(typed)}
        self.shapes: set[KeyShape] = set()
        """The versions in which the key can be written."""
        self.framed: set[bytes] = set()
        self.own = identities.content_of(typed)
        parsed = read_json_key(typed)
        self.is_exact = self.own is not None and (parsed is None or parsed.kind is not None)
        self.values = _entered_values(typed) if self.own is None else [self.own.value]
        self.similar = [SimilarKeys(value) for value in self.values]
        if self.own is not None and self.is_exact:
            self.shapes.add(self.own.shape)
        for value in self.values:
            self._read_as(value, connect_types)

    def _read_as(self, value: Any, connect_types: Collection[ConnectType]) -> None:
        for kind in connect_types:
            is_complete = not isinstance(value, dict) or len(value) >= len(kind.fields)
            self._add(self.identities.in_connect_type(value, kind), connect_shape(kind) if is_complete else None)
        for schema in self.identities.codecs:
            for framed in self.identities.encodings(value, schema):
                key = (schema.to_bytes(_ID_BYTES) if isinstance(schema, int) else b"\1" + schema.bytes) + framed.data
                content = self.identities.content_of(key)
                if content is not None and self._add(self.identities.of_key(key), content.shape):
                    self.framed.add(key)

    def _add(self, identity: bytes | None, shape: KeyShape | None) -> bool:
        if identity is None or (self.is_exact and identity not in self.wanted):
            return False
        self.wanted.add(identity)
        if shape is not None:
            self.shapes.add(shape)
        return True

    def match(self, stored: KeyOfRecord) -> bool:
        return self.identities.of_key(*stored) in self.wanted

    def may_be_changed_to(self, shape: KeyShape) -> bool:
        """Returns True if a similar key of this shape may be the wanted one from before or after a change."""
        if self.own is None or not isinstance(self.own.value, dict):
            return False
        rules = self.identities.rules
        versions = [own for own in self.shapes if rules.type_name(own) == rules.type_name(shape)]
        if shape.encoding is KeyEncoding.JSON:
            return _may_be_changed(shape, self.own.shape, ShapeRules([shape, self.own.shape]))
        if not versions:
            return not self.shapes  # otherwise the wanted key has another record type
        return any(_may_be_changed(shape, own, rules) for own in versions)


class WantedKey:
    """`may_be_in` and `is_key_of` raise `SchemaNeeded`. The other methods describe the records that these have seen."""

    def __init__(
        self,
        typed: bytes,
        codecs: LoadedCodecs | None,
        forms: Collection[bytes] = (),
        settings: KeySettings = DEFAULT_KEY_SETTINGS,
    ) -> None:
        """Wraps a key as the user typed it. `forms` lists other known encodings of the same key."""
        self.typed: Final = typed
        self._reads_json = settings.format is not KeyFormat.BYTES
        self._codecs = codecs if settings.may_have_schemas else None
        self._evidence = KeyEvidence(settings)
        self._connect_types: dict[KeyShape, ConnectType] = {}
        self._schemas = KeySchemas({}, {}, are_plausible=False, problem="")
        self._forms = frozenset((typed, *forms))
        self._has_observed_forms = False
        self._sightings: dict[KeyOfRecord, _Sighting] = {}
        self._sighted_shapes: set[KeyShape] = set()
        self._read_again()
        for form in self._forms:
            self._learn_connect_type(form)

    @property
    def problem(self) -> str:
        """Returns the reason why some keys with a schema could not be compared."""
        return self._schemas.problem

    @property
    def format(self) -> ResolvedFormat:
        return self._evidence.described()

    @property
    def fits_no_key(self) -> bool:
        """Returns True if all keys have a schema, and none of these schemas can encode this key."""
        schemas = self._schemas
        has_others = self._evidence.has_unframed_keys or self._evidence.unknown or schemas.unconfirmed or self.problem
        return bool(schemas.confirmed) and not has_others and not self._certain.shapes

    @property
    def is_outdated(self) -> bool:
        """Returns True if a key would be judged differently now that more of the topic's keys are known."""
        return any(sighting.was_matched != self._matches(stored) for stored, sighting in self._sightings.items())

    def restart(self) -> None:
        """Prepares for another search of the same records, with all that was learned from them."""
        self._sightings.clear()
        self._sighted_shapes.clear()

    def framed(self) -> set[bytes]:
        """Returns the key with a schema ID prefix, in each schema that can encode it."""
        return self._certain.framed

    def distinct_matches(self) -> list[KeyOfRecord]:
        """Returns one stored key for each identity that has matched. There are several if the entry is ambiguous."""
        matches = sorted((stored for stored in self._sightings if self._matches(stored)), key=lambda stored: stored.key)
        return list({self._certain.identities.of_key(*stored): stored for stored in matches}.values())

    def unconfirmed_matches(self) -> Iterator[str]:
        """Yields a warning if a value's key would match, had its schema been confirmed."""
        is_entered_as_bytes = self._possible.is_exact and not self._certain.is_exact
        if self._schemas.unconfirmed and (self._schemas.are_plausible or not is_entered_as_bytes):
            for stored in filter(self._possible.match, self._unmatched_values()):
                yield (
                    f"the key {stored.exact_spelling} (base64) would match, but its schema is not registered for this "
                    f"topic: {SCHEMA_ADVICE}"
                )
                return

    def changed_matches(self) -> Iterator[str]:
        """Yields a warning for each other version of the topic's keys that has a value whose key may be this one."""
        if self._evidence.settings.format is KeyFormat.JSON:
            return
        examples = {}
        for stored in self._unmatched_values():
            content = self._certain.identities.content_of(*stored)
            if content is not None and self._certain.may_be_changed_to(content.shape):
                examples[content.shape.encoding, content.shape.name, content.shape.label] = stored, content
        for stored, content in islice(examples.values(), _MAX_EXAMPLES):
            readable = write_json(content.displayed, COMPACT, default=str)
            silencer = f", or else set {KEY_FORMAT}=json" if read_json_key(stored.key) else ""
            yield (
                f"the key {readable} has the same values in the fields ({content.shape.label}), and may be this key: "
                f"if so, erase it with --base64 --key {stored.exact_spelling}{silencer}"
            )
        if len(examples) > _MAX_EXAMPLES:
            yield f"keys with {len(examples) - _MAX_EXAMPLES:,} other sets of fields have the same values too"

    def doubts(self) -> Iterator[str]:
        """Yields the reasons why keys may be this one, although they did not match."""
        if self.problem:
            yield f"keys with a schema were not compared: {self.problem}"
        for stored, sighting in self._sightings.items():
            if sighting.has_value and not sighting.was_matched and self._matches(stored):
                yield f"an older version of the key was passed over: repeat with --base64 --key {stored.exact_spelling}"
                break
        yield from self.unconfirmed_matches()
        yield from self.changed_matches()
        known = {int.from_bytes(form[:_ID_BYTES]) for form in self._forms}
        is_text = self.typed.decode(errors="surrogateescape").isprintable()
        unknown = self._evidence.unknown - known if is_text else set()
        if unknown and self._evidence.are_all_longs:
            yield "some keys look like binary 64-bit numbers, which text cannot match: specify the key in base64"
        elif unknown:
            yield (
                f"some keys are binary, or use schema {min(map(str, unknown))}, which the brokers cannot resolve: "
                "specify the key in base64, or set sprawl.schema.registry.url"
            )

    def may_be_in(self, piece: BatchPiece) -> bool:
        """Returns False if no record of the piece has the key or a similar one, without an object for each record."""
        content = bytes(piece.content)
        is_only_bytes = self._codecs is None and self._certain.own is None and b'"payload"' not in content
        if is_only_bytes and len(self._forms) <= _MAX_SCANNED_FORMS:
            return piece.may_have(self._forms)
        try:
            keys = [key for some in keyed_records(content, piece.count) for key in some.keys if key is not None]
        except ProtocolError:
            return True  # iterating over the records reports the corruption
        if self._codecs is not None and RecordPart.KEY.header.encode() in content:
            return True
        self._observe(keys, None)
        if not self._forms.isdisjoint(keys) or not self._certain.wanted.isdisjoint(keys):
            return True
        has_fields = self._possible.identities.codecs or (self._reads_json and b"{" in content)
        return bool(has_fields) and any(self._is_similar(key, None) for key in keys)

    def is_key_of(self, record: Record) -> bool:
        if record.key is None:
            return False
        stored = KeyOfRecord(bytes(record.key), schema_header(record.headers) if record.headers else None)
        self._observe([stored.key], stored.header)
        if stored.key not in self._forms and stored.key not in self._certain.wanted and not self._is_similar(*stored):
            return False
        is_match = self._matches(stored)
        content = None if is_match else self._possible.identities.content_of(*stored)
        is_new_shape = content is not None and content.shape not in self._sighted_shapes
        if is_match or is_new_shape or len(self._sightings) < _MAX_SIMILAR_KEYS:
            self._sightings.setdefault(stored, _Sighting(is_match)).has_value |= record.value is not None
            self._sighted_shapes.update([content.shape] if content and record.value is not None else ())
        return is_match

    def _matches(self, stored: KeyOfRecord) -> bool:
        return stored.key in self._forms or self._certain.match(stored)

    def _unmatched_values(self) -> Iterator[KeyOfRecord]:
        return (stored for stored, seen in self._sightings.items() if seen.has_value and not self._matches(stored))

    def _observe(self, keys: Collection[bytes], header: bytes | None) -> None:
        if self._codecs is not None and not self._has_observed_forms:
            self._observe_forms(self._codecs)
        self._evidence.observe(keys, header)
        schemas = self._evidence.resolve(self._codecs)
        if schemas is not self._schemas:
            self._schemas = schemas
            self._read_again()

    def _observe_forms(self, codecs: LoadedCodecs) -> None:
        """Adds the schemas of the entered key and of an earlier search, because they apply to all versions."""
        for form in sorted(self._forms):
            with suppress(SchemaError):
                codecs.codec(RecordPart.KEY, framed_key(form, None).schema)
                self._evidence.observe([form])
        self._has_observed_forms = True

    def _learn_connect_type(self, key: bytes) -> None:
        parsed = read_json_key(key) if self._reads_json and b'"schema"' in key else None
        if parsed is None or parsed.kind is None or parsed.kind is SCHEMALESS:
            return
        if parsed.shape not in self._connect_types and len(self._connect_types) < _MAX_CONNECT_TYPES:
            self._connect_types[parsed.shape] = parsed.kind
            self._read_again()

    def _read_again(self) -> None:
        def readings(codecs: Mapping[SchemaId, SchemaCodec]) -> _Readings:
            identities = KeyIdentities(codecs, self._connect_types, reads_json=self._reads_json)
            return _Readings(self.typed, identities, self._connect_types.values())

        confirmed, unconfirmed = self._schemas.confirmed, self._schemas.unconfirmed
        self._certain = readings(confirmed)
        self._possible = readings({**confirmed, **unconfirmed}) if unconfirmed else self._certain
        self._filters: dict[bytes, Callable[[bytes], object] | None] = {}
        """For the contents after each schema reference; None if it is not that of a schema."""

    def _is_similar(self, key: bytes, header: bytes | None) -> bool:
        if not self._passes_filter(key, header):
            return False
        self._learn_connect_type(key)
        stored = KeyOfRecord(key, header)
        if self._certain.match(stored) or (self._possible is not self._certain and self._possible.match(stored)):
            return True
        content = self._possible.identities.content_of(key, header)
        return content is not None and any(similar.include(content) for similar in self._possible.similar)

    def _passes_filter(self, key: bytes, header: bytes | None) -> bool:
        length = 0 if header else PREFIX_BYTES.get(key[:1], 0)
        if header or length:
            reference = header or key[: length + 1]  # with the index of a Protobuf message
            if reference not in self._filters:
                if len(self._filters) >= _MAX_SIMILAR_KEYS:
                    self._filters.clear()
                self._filters[reference] = self._filter_for(reference)
            if (passes := self._filters[reference]) is not None:
                return bool(passes(key[length:]))
        is_json = self._reads_json and key.startswith(b"{")
        return is_json and any(similar.may_include_json(key) for similar in self._possible.similar)

    def _filter_for(self, reference: bytes) -> Callable[[bytes], object] | None:
        try:
            framed = framed_key(b"", reference)
        except SchemaError:
            return None
        if framed.schema not in self._possible.identities.codecs:
            return None
        filters = list(self._filters_of(framed.schema, is_first_message=framed.header == b"\0"))
        return filters[0] if len(filters) == 1 else lambda content: any(passes(content) for passes in filters)

    def _filters_of(self, schema: SchemaId, *, is_first_message: bool) -> Iterator[Callable[[bytes], object]]:
        shapes = self._possible.identities.shapes_of(schema)
        for similar in self._possible.similar:
            if not shapes:
                yield similar.may_include_json
            yield from map(similar.binary_filter, shapes[:1] if is_first_message else shapes)


def _entered_values(typed: bytes) -> list[Any]:
    """Returns the values that bytes without fields may stand for: text, and a JSON value such as a number."""
    values: list[Any] = []
    with suppress(ValueError, RecursionError):  # invalid UTF-8 is not text
        values.append(typed.decode())
        parsed = json.loads(typed, parse_float=exact_number)
        values += [] if is_too_deep(parsed) else [parsed]
    return values


def _may_be_changed(shape: KeyShape, other: KeyShape, rules: ShapeRules) -> bool:
    if shape.encoding is other.encoding:
        return rules.conflict(shape, other)
    return {(field.name, field.kind) for field in shape.fields} != {(field.name, field.kind) for field in other.fields}
