"""The registry's state, built from the records of `_schemas` in their order. Has no I/O.

`changes.py` decides which records a request adds. A state that has applied the same records gives the same answers.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final
from uuid import UUID

from sprawl.registry.stored_records import (
    JsonObject,
    RegisteredSchema,
    SchemaRecord,
    StoredKey,
    StoredKind,
    parse_stored,
    read_batch,
    read_key,
)
from sprawl.registry.subject_name import GLOBAL_CONTEXT, SubjectName
from sprawl_protocol.records import headers
from sprawl_protocol.unencodable import rejects_unencodable

DEFAULT_LEVEL: Final = "BACKWARD"
DEFAULT_MODE: Final = "READWRITE"
_GLOBAL: Final = str(SubjectName(GLOBAL_CONTEXT, ""))
_MAX_IDS: Final = "maxIds"


class RegistryState:
    def __init__(self) -> None:
        self.subjects: dict[str, dict[int, RegisteredSchema]] = {}
        """Versions of each subject, soft-deleted ones included."""
        self.contexts: set[str] = set()
        """Contexts besides the default one."""
        self.configs: dict[str | None, JsonObject] = {}
        """Settings by subject or context; None: those of the default context."""
        self.modes: dict[str | None, str] = {}
        self.associations: dict[bytes, JsonObject] = {}
        """Subjects that another registry gave to topics, by the key of their record."""
        self.max_ids: dict[str, int] = {}
        """The highest id of each context that was ever assigned."""
        self.id_floor = 0
        """New ids are higher, because a restore or a deletion of the topic has lost schemas with lower ones."""
        self.leader_epoch = 0
        """The leader epoch in which the next record was written, or will be."""
        self._max_id_epochs: dict[str, int] = {}
        """The leader epoch in which each context's highest id was assigned."""
        self._by_id: dict[tuple[str, int], dict[tuple[str, int], None]] = {}
        self._by_guid: dict[tuple[str, UUID], int] = {}
        self._referring: dict[tuple[str, int], set[tuple[str, int]]] = {}
        self._spellings: dict[StoredKey, bytes] = {}
        self._numbered_keys: dict[int, bytes] = {}
        """Redpanda's keys, by the offset (`seq`) that their writer expected."""
        self._numbered_spellings: dict[StoredKey, set[bytes]] = {}

    # -- records ------------------------------------------------------------------------------------------------------

    def apply(self, key: bytes, value: JsonObject | None, timestamp: int = 0) -> None:
        """Applies the next record of the topic.

        Raises `ValueError`, `KeyError`, `TypeError` for a record that no registry wrote. The state is the same then.
        """
        found = read_key(key)
        if found is None:
            return
        if found.kind is StoredKind.ASSOC:
            self.associations.pop(key, None)
            if value is not None:
                self.associations[key] = value
            return
        if key != found.encoded() and not self._record_spelling(found, key, is_deletion=value is None):
            return
        if value is None:
            self._delete(found)
            return
        match found.kind:
            case StoredKind.SCHEMA:
                schema = replace(RegisteredSchema.of(value), timestamp=timestamp)
                self._replace(str(found.subject), found.version, schema)
            case StoredKind.CONFIG:
                self.configs[found.subject] = {name: each for name, each in value.items() if name != "subject"}
            case StoredKind.MODE:
                self.modes[found.subject] = str(value["mode"])
            case StoredKind.CONTEXT:
                self.contexts.add(str(found.subject))
            case StoredKind.DELETE_SUBJECT:
                for each in self.versions(str(value["subject"])):
                    if each.version <= value["version"]:
                        self._replace(each.subject, each.version, replace(each, deleted=True))
            case StoredKind.CLEAR_SUBJECT:
                for each in [each for each in self.matching(value.get("subject")) if each.deleted]:
                    self._replace(each.subject, each.version, None)
            case StoredKind.NOOP:
                for context, highest in (value.get(_MAX_IDS) or {}).items():
                    self._use_id(context, int(highest))

    def _record_spelling(self, key: StoredKey, spelling: bytes, *, is_deletion: bool) -> bool:
        """Returns False for a record that Redpanda ignores: two of its nodes wrote at once, and it came second."""
        number = json.loads(spelling).get("seq")
        if number is None:
            self._spellings[key] = spelling
        elif is_deletion:
            self._numbered_spellings.get(key, set()).discard(spelling)
        else:
            self._numbered_spellings.setdefault(key, set()).add(spelling)
            return self._numbered_keys.setdefault(number, spelling) == spelling
        return True

    def _delete(self, key: StoredKey) -> None:
        match key.kind:
            case StoredKind.SCHEMA:
                self._replace(str(key.subject), key.version, None)
            case StoredKind.CONFIG:
                self.configs.pop(key.subject, None)
            case StoredKind.MODE:
                self.modes.pop(key.subject, None)
            case StoredKind.CONTEXT:
                self.contexts.discard(str(key.subject))

    @rejects_unencodable
    def to_store(self, record: SchemaRecord) -> list[tuple[bytes, bytes | None]]:
        """Returns keys and values for the topic. Compaction compares bytes, and registries spell keys differently.

        Redpanda has another key for each write, so a deletion needs a tombstone for each of these keys."""
        value = record.encoded_value()
        numbered = sorted(self._numbered_spellings.get(record.key, ())) if value is None else []
        return [(key, value) for key in (*numbered, self._spellings.get(record.key) or record.key.encoded())]

    def next_id(self, context: str) -> int:
        """Skips one id for each former leader, whose last and uncommitted schema a quorum recovery may still keep."""
        former_leaders = max(self.leader_epoch - self._max_id_epochs.get(context, 0), 0)
        return max(self.max_ids.get(context, 0) + former_leaders, self.id_floor) + 1

    def _use_id(self, context: str, schema_id: int) -> None:
        if context not in self.max_ids or schema_id > self.max_ids[context]:
            self.max_ids[context] = schema_id
            self._max_id_epochs[context] = self.leader_epoch

    def highest_ids(self) -> JsonObject:
        """Returns a value for `NOOP` that keeps the ids of permanently deleted schemas from being assigned again."""
        return {_MAX_IDS: self.max_ids}

    def _replace(self, subject: str, version: int, schema: RegisteredSchema | None) -> None:
        """Sets or removes a version of a subject, and updates the indexes."""
        context, place = SubjectName.of(subject).context, (subject, version)
        versions = self.subjects.get(subject, {})
        old = versions.pop(version, None)
        if old is not None:
            places = self._by_id[context, old.id]
            del places[place]
            if not places:
                del self._by_id[context, old.id]
                self._by_guid.pop((context, old.guid), None)
            for target in _targets(old):
                self._referring[target].discard(place)
        if schema is not None:
            self.subjects.setdefault(subject, versions)[version] = schema
            self._by_id.setdefault((context, schema.id), {})[place] = None
            self._by_guid[context, schema.guid] = schema.id
            self._use_id(context, schema.id)
            for target in _targets(schema):
                self._referring.setdefault(target, set()).add(place)
        elif not versions:
            self.subjects.pop(subject, None)

    # -- schemas ------------------------------------------------------------------------------------------------------

    def versions(self, subject: str, *, with_deleted: bool = True) -> list[RegisteredSchema]:
        """Returns the versions of a subject, oldest first."""
        found = self.subjects.get(subject, {})
        return [found[each] for each in sorted(found) if with_deleted or not found[each].deleted]

    def matching(self, subject: str | None, *, with_deleted: bool = True) -> Iterator[RegisteredSchema]:
        """Yields the versions of a subject, or of all subjects of a context. None: of all subjects."""
        name = None if subject is None else SubjectName.of(subject)
        for each in [subject] if name is not None and not name.is_context else list(self.subjects):
            if name is None or each == subject or name.context in (GLOBAL_CONTEXT, SubjectName.of(str(each)).context):
                yield from self.versions(str(each), with_deleted=with_deleted)

    def has(self, subject: str, *, with_deleted: bool) -> bool:
        return next(self.matching(subject, with_deleted=with_deleted), None) is not None

    def by_id(self, context: str, number: int) -> Iterator[RegisteredSchema]:
        return (self.subjects[subject][version] for subject, version in self._by_id.get((context, number), ()))

    def id_of(self, context: str, guid: UUID) -> int | None:
        return self._by_guid.get((context, guid))

    def referring(self, schema: RegisteredSchema) -> list[RegisteredSchema]:
        """Returns the schemas that refer to one, soft-deleted ones included."""
        found = self._referring.get((schema.subject, schema.version), ())
        return [self.subjects[subject][version] for subject, version in sorted(found)]

    # -- settings -----------------------------------------------------------------------------------------------------

    def config(self, subject: str | None) -> JsonObject:
        """Returns the settings that apply to a subject: its own, completed by those of the default context."""
        own = None if subject is None else self.configs.get(subject)
        if own is not None:
            return {"compatibilityLevel": DEFAULT_LEVEL} | self.configs.get(None, {}) | own
        return {"compatibilityLevel": DEFAULT_LEVEL} | next(self._in_scope(self.configs, subject), {})

    def mode(self, subject: str | None) -> str:
        return next(self._in_scope(self.modes, subject), DEFAULT_MODE)

    def _in_scope(self, settings: dict[str | None, Any], subject: str | None) -> Iterator[Any]:
        """Yields what is set for the subject, for its context, and for all contexts."""
        context = None if subject is None else SubjectName.of(subject).prefix or None
        for scope in (subject, context, _GLOBAL):
            if scope in settings:
                yield settings[scope]


def _targets(schema: RegisteredSchema) -> Iterator[tuple[str, int]]:
    name = SubjectName.of(schema.subject)
    for reference in schema.references:
        yield name.reference(reference.subject), reference.version


def highest_schema_id(batches: bytes) -> int:
    state = RegistryState()
    for position, header in headers(batches):
        for record in () if header.is_control else read_batch(batches, position):
            with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):  # no registry wrote it
                state.apply(bytes(record.key or b""), parse_stored(bytes(record.value or b"null")))
    return max(state.max_ids.values(), default=0)
