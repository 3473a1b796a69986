"""Decides which of a topic's keys have a schema. Any binary key can begin like a schema ID, so that is not enough.

| the key's schema | counts |
|---|---|
| is named by a header or a GUID, or is registered under the topic's own subject | always |
| has a subject of no particular topic, such as a record name | with that subject strategy, or if the keys confirm it |
| has only subjects of other topics | only with `sprawl.key.format=schema` |

The keys confirm their schemas if the registry has every ID that they begin with, and they are not all 64-bit numbers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.formats import KEY_FORMAT, KeyFormat, KeySettings
from sprawl.base.config.validation import SubjectStrategy
from sprawl.base.contract.formats import ResolvedFormat
from sprawl.records.reading.loaded_codecs import LoadedCodecs, is_undecided
from sprawl.records.schemas.compiled import SchemaCodec
from sprawl.records.schemas.errors import NotFramed, SchemaError
from sprawl.records.schemas.framing import Framed, RecordPart, SchemaId, unframe
from sprawl.records.schemas.topic_subjects import SchemaRelation

PREFIX_BYTES: Final = {b"\0": 5, b"\1": 17}
"""Length of the schema ID that each magic byte begins."""
LONG_BYTES: Final = 8
SCHEMA_ADVICE: Final = f"set {KEY_FORMAT} on the topic, to schema if its keys have schemas, and otherwise to bytes"
_MAX_PREFIXES: Final = 10_000
"""Binary keys can resemble any number of schema IDs."""
_ENVELOPE_START: Final = b'{"schema"'


def framed_key(key: bytes, header: bytes | None) -> Framed:
    """Splits a key into its schema ID and its content. Raises `NotFramed`."""
    return unframe(RecordPart.KEY, key, [(RecordPart.KEY.header, header)])


def schema_header(headers: Iterable[tuple[str, bytes | bytearray | memoryview | None]]) -> bytes | None:
    """Returns the header that names the schema of a record's key, if there is one."""
    named = [value for name, value in headers if name == RecordPart.KEY.header and value]
    return bytes(named[-1]) if named else None


@dataclass(frozen=True, slots=True)
class KeySchemas:
    """The schemas of the keys that were observed."""

    confirmed: Mapping[SchemaId, SchemaCodec]
    unconfirmed: Mapping[SchemaId, SchemaCodec]
    """The registry has them, but without evidence that the topic uses them. Such keys are compared as bytes."""
    are_plausible: bool
    """The keys look like those of a serializer with schemas, and so may well have the `unconfirmed` ones."""
    problem: str
    """Reason why some schemas could not be looked up."""


class KeyEvidence:
    """Collects what a topic's keys show about their format. Observe keys, and then call `resolve`."""

    def __init__(self, settings: KeySettings) -> None:
        self.settings: Final = settings
        self.prefixes: set[bytes] = set()
        self.headers: set[bytes] = set()
        self.unknown: set[SchemaId] = set()
        """IDs for which the registry has no usable schema."""
        self.has_unframed_keys = False
        self.are_all_longs = True
        """All keys that begin like a schema ID have the length of a 64-bit number."""
        self._has_json = False
        self._has_envelopes = False
        self._pending: list[tuple[SchemaId, bool]] = []
        """Schemas to look up, and whether a header or a GUID names them."""
        self._known: dict[SchemaId, SchemaCodec] = {}
        self._relations: dict[SchemaId, SchemaRelation] = {}
        self._declared: set[SchemaId] = set()
        self._problem = ""
        self._resolved: KeySchemas | None = None

    def observe(self, keys: Collection[bytes], header: bytes | None = None) -> None:
        if header is not None:
            self.add((), [header])
            return
        starts = {key[:1] for key in keys}
        if b"{" in starts:
            self._has_json = True
            self._has_envelopes = self._has_envelopes or any(key.startswith(_ENVELOPE_START) for key in keys)
        framed = 0
        for magic in sorted(starts & PREFIX_BYTES.keys()):
            length = PREFIX_BYTES[magic]
            prefixed = [key for key in keys if key[:1] == magic and len(key) > length]
            framed += len(prefixed)
            self.add({key[:length] for key in prefixed}, (), are_longs=set(map(len, prefixed)) <= {LONG_BYTES})
        self.has_unframed_keys |= framed < len(keys)

    def add(self, prefixes: Iterable[bytes], headers: Iterable[bytes], *, are_longs: bool = True) -> None:
        """Takes the schema references of keys. `are_longs` describes the keys that have the `prefixes`."""
        if self.are_all_longs and not are_longs:
            self.are_all_longs = False
            self._resolved = None
        for seen, references in ((self.prefixes, prefixes), (self.headers, headers)):
            for reference in sorted(set(references) - seen)[: _MAX_PREFIXES - len(seen)]:
                seen.add(reference)
                try:
                    schema = framed_key(b"", reference).schema
                except NotFramed:
                    self.has_unframed_keys = True
                else:
                    self._pending.append((schema, seen is self.headers or not isinstance(schema, int)))

    def resolve(self, codecs: LoadedCodecs | None) -> KeySchemas:
        """Returns the same object until further keys change the result. Raises `SchemaNeeded`."""
        self._pending.sort(key=lambda pending: str(pending[0]).zfill(10), reverse=True)
        while self._pending:
            if codecs is not None and self.settings.may_have_schemas:
                self._look_up(codecs, *self._pending[-1])
            self._pending.pop()
        if self._resolved is None:
            confirmed = {schema: codec for schema, codec in self._known.items() if self._evidence_for(schema)}
            unconfirmed = {schema: codec for schema, codec in self._known.items() if schema not in confirmed}
            self._resolved = KeySchemas(confirmed, unconfirmed, self._are_plausible, self._problem)
        return self._resolved

    def described(self) -> ResolvedFormat:
        """Describes the result of the last `resolve`."""
        if self.settings.format is not KeyFormat.AUTO:
            return ResolvedFormat(self.settings.format, f"{KEY_FORMAT} is set")
        formats = dict(self._formats())
        evidence = list(formats.values())
        if self._problem:
            evidence.append(f"some schemas could not be looked up: {self._problem}")
        elif not all(map(self._evidence_for, self._known)):
            evidence.append("some keys begin like the ID of a schema that is not registered for this topic")
        if not (self.prefixes or self.headers or self.has_unframed_keys):
            return ResolvedFormat(None, "no key was read")
        return ResolvedFormat(", ".join(formats) or KeyFormat.BYTES, "; ".join(evidence) or "keys have no schema")

    def _formats(self) -> Iterator[tuple[str, str]]:
        if reasons := dict.fromkeys(filter(None, map(self._evidence_for, self._known))):
            yield KeyFormat.SCHEMA, "; ".join(reasons)
        if self._has_json:
            yield KeyFormat.JSON, "keys have Connect's envelope" if self._has_envelopes else "keys are JSON objects"

    def _look_up(self, codecs: LoadedCodecs, schema: SchemaId, is_declared: bool) -> None:
        try:
            codec = codecs.codec(RecordPart.KEY, schema)
            if is_declared:
                self._declared.add(schema)
            elif self.settings.format is KeyFormat.AUTO:
                self._relations[schema] = codecs.key_relation(schema)
        except SchemaError as problem:
            if not (self._problem if is_undecided(problem) else self.unknown):
                self._resolved = None
            if is_undecided(problem):
                self._problem = self._problem or str(problem)
            else:
                self.unknown.add(schema)
        else:
            self._known[schema] = codec
            self._resolved = None

    @property
    def _are_plausible(self) -> bool:
        return not self.are_all_longs and not self.unknown

    def _evidence_for(self, schema: SchemaId) -> str:
        """Returns the reason why keys that begin with this ID have the schema, or an empty string."""
        relation = self._relations.get(schema)
        if self.settings.format is KeyFormat.SCHEMA:
            return f"{KEY_FORMAT} is set"
        if schema in self._declared:
            return "a header or a GUID names the schema"
        if relation is SchemaRelation.OWN:
            return "the schema is registered under the topic's subject"
        if relation is SchemaRelation.FOREIGN:
            return ""
        if self.settings.strategy is not SubjectStrategy.TOPIC:
            return f"the topic's key subjects follow {self.settings.strategy}"
        if self._are_plausible and SchemaRelation.FOREIGN not in self._relations.values():
            return "all schema IDs are registered, under subjects of no other topic"
        return ""
