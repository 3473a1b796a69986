"""The keys and values of the `_schemas` topic, in the JSON format of Confluent's registry.

A key identifies what its record describes, such as a subject's version, a configuration or a mode.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from enum import StrEnum
from hashlib import md5
from typing import Any, Final
from uuid import UUID

from sprawl.records.reading.batches import pieces_of
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.records.schemas.decoded_size import TooManyValues, check_json_size
from sprawl.records.schemas.exact_json import COMPACT
from sprawl.records.schemas.registry import Reference, references_of
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, read_header

log = logging.getLogger(__name__)

AVRO: Final = "AVRO"
JsonObject = dict[str, Any]
_DEFAULTS: Final[JsonObject] = {"kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": False}
"""Fields of each rule."""


class StoredKind(StrEnum):
    SCHEMA = "SCHEMA"
    CONFIG = "CONFIG"
    MODE = "MODE"
    DELETE_SUBJECT = "DELETE_SUBJECT"
    CLEAR_SUBJECT = "CLEAR_SUBJECT"
    CONTEXT = "CONTEXT"
    ASSOC = "ASSOC"
    """Associates a topic with a non-default subject. Sprawl reads these records, but never writes them."""
    NOOP = "NOOP"
    """Readers ignore its value. Sprawl keeps the highest ids there, because compaction removes deleted schemas."""


@dataclass(frozen=True, slots=True)
class StoredKey:
    kind: StoredKind
    subject: str | None = None
    """None: the configuration or mode of all subjects. For `CONTEXT` the name of the context."""
    version: int = 0

    def encoded(self) -> bytes:
        fields: JsonObject = {"keytype": self.kind}
        if self.kind is StoredKind.CONTEXT:
            fields |= {"tenant": "default", "context": self.subject}
        elif self.subject is not None:
            fields["subject"] = self.subject
        if self.kind is StoredKind.SCHEMA:
            fields["version"] = self.version
        return _json(fields | {"magic": 1 if self.kind is StoredKind.SCHEMA else 0})


@dataclass(frozen=True, slots=True)
class SchemaRecord:
    key: StoredKey
    value: JsonObject | None
    """None deletes the key."""

    def encoded_value(self) -> bytes | None:
        return None if self.value is None else _json(self.value)


@dataclass(frozen=True, slots=True)
class RegisteredSchema:
    """A version of a subject."""

    subject: str
    version: int
    id: int
    kind: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: JsonObject | None = None
    rules: JsonObject | None = None
    deleted: bool = False
    """True if it is soft-deleted: found by its id, but no longer listed."""
    timestamp: int = 0
    """Milliseconds when its record was written."""

    @classmethod
    def of(cls, value: JsonObject) -> RegisteredSchema:
        """Parses the value of a stored schema record. Raises `KeyError`, `TypeError`, `ValueError`."""
        return cls(
            str(value["subject"]),
            int(value["version"]),
            int(value["id"]),
            value.get("schemaType") or AVRO,
            str(value["schema"]),
            references_of(value.get("references")),
            metadata_of(value.get("metadata")),
            rules_of(value.get("ruleSet")),
            bool(value.get("deleted")),
        )

    @property
    def key(self) -> StoredKey:
        return StoredKey(StoredKind.SCHEMA, self.subject, self.version)

    @property
    def guid(self) -> UUID:
        return guid_of(self.text, self.references, self.metadata, self.rules)

    def record(self) -> SchemaRecord:
        value: JsonObject = {"subject": self.subject, "version": self.version, "id": self.id}
        value |= {"schemaType": self.kind} if self.kind != AVRO else {}
        value |= self.details()
        return SchemaRecord(self.key, value | {"schema": self.text, "deleted": self.deleted})

    def details(self) -> JsonObject:
        """Returns references, metadata and rules, as far as it has them."""
        fields: JsonObject = {"references": list(map(asdict, self.references))} if self.references else {}
        fields |= {"metadata": self.metadata} if self.metadata is not None else {}
        return fields | ({"ruleSet": self.rules} if self.rules is not None else {})


def read_batch(batches: Buffer, position: int) -> Iterator[Record]:
    """Yields the records of a batch in pieces, because clients may write to `_schemas`. Raises `ProtocolError`."""
    header = read_header(batches, position)
    for piece in pieces_of(memoryview(batches)[position : position + header.size], header, LARGEST_RECORD):
        if not isinstance(piece, LeftOut):
            yield from piece.records()
        elif piece.cause is LeftOutCause.TOO_LARGE:
            log.warning("_schemas: the record at offset %d is ignored, because %s", piece.offset, piece.problem)
        else:
            raise ProtocolError(f"_schemas, offset {piece.offset}: {piece.problem}")


def parse_stored(data: bytes) -> Any:
    """Returns the JSON of a key or a value. Raises `ValueError`, `RecursionError`."""
    try:
        check_json_size(data)
    except TooManyValues as problem:
        raise ValueError(str(problem)) from None
    return json.loads(data)


def read_key(data: bytes) -> StoredKey | None:
    """Returns None for a kind that is not known. Raises `ValueError`, `KeyError`, `TypeError`."""
    fields = parse_stored(data)
    if fields["keytype"] not in StoredKind.__members__:
        return None
    kind = StoredKind(fields["keytype"])
    subject = fields.get("context" if kind is StoredKind.CONTEXT else "subject")
    return StoredKey(kind, None if subject is None else str(subject), int(fields.get("version") or 0))


def metadata_of(given: JsonObject | None) -> JsonObject | None:
    """Returns metadata as registries compare and show them."""
    return None if given is None else _plain(given)


def rules_of(given: JsonObject | None) -> JsonObject | None:
    """Returns rules as registries compare and show them. Some clients ignore a rule without a mode."""
    if given is None:
        return None
    return {
        group: [_DEFAULTS | _plain(rule) for rule in rules] if isinstance(rules, list) else rules
        for group, rules in _filled(given).items()
    }


def _plain(fields: JsonObject) -> JsonObject:
    return {name: _ordered(value) for name, value in _filled(fields).items()}


def _filled(fields: JsonObject) -> JsonObject:
    return {name: value for name, value in fields.items() if value not in (None, "", [], {})}


def _ordered(value: Any) -> Any:
    """Sorts lists, because they stand for sets."""
    if isinstance(value, dict):
        return {name: _ordered(item) for name, item in value.items()}
    return sorted(value) if isinstance(value, list) else value


def guid_of(
    text: str, references: tuple[Reference, ...], metadata: JsonObject | None, rules: JsonObject | None
) -> UUID:
    """Returns the hash by which registries recognize equal schemas, and which newer clients write into records."""
    digest = md5(text.encode(), usedforsecurity=False)
    for reference in references:
        digest.update(
            reference.name.encode() + reference.subject.encode() + reference.version.to_bytes(4, "big", signed=True)
        )
    if metadata is not None:
        digest.update(b"\1")
        for path, tags in sorted(metadata.get("tags", {}).items()):
            digest.update("".join((path, *tags)).encode())
        for name, value in sorted(metadata.get("properties", {}).items()):
            digest.update(f"{name}{value}".encode())
        digest.update("".join(metadata.get("sensitive", ())).encode())
    if rules is not None:
        digest.update(b"\1")
        for group in ("migrationRules", "domainRules", "encodingRules"):
            for rule in rules.get(group, ()):
                digest.update(_rule_text(rule).encode())
        digest.update(rules.get("enableAt", "").encode())
    return UUID(bytes=digest.digest())


def _rule_text(rule: JsonObject) -> str:
    parts = [rule.get(name, "") for name in ("name", "doc", "kind", "mode", "type")] + rule.get("tags", [])
    for name, value in sorted(rule.get("params", {}).items()):
        parts += [name, str(value)]
    parts += [rule.get(name, "") for name in ("expr", "onSuccess", "onFailure")]
    return "".join(parts) + ("\1" if rule["disabled"] else "")


def _json(value: JsonObject) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=COMPACT).encode()
