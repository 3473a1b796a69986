"""Decides which records a request appends to `_schemas`, or why it is rejected. It does no I/O.

The caller writes all records of a change atomically, directly after those that the state has applied, so no ID is
assigned twice.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from typing import Any, Final

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.registry import Reference, references_of
from sprawl.registry import refusals
from sprawl.registry.formats import FORMATS, LEVELS, compatibility_problems, parse_schema
from sprawl.registry.parsed_schema import ParsedSchema
from sprawl.registry.rules import (
    VERSION,
    check_rules,
    merged_metadata,
    merged_rules,
    property_of,
    reserved_fields,
    same_metadata,
    with_version,
)
from sprawl.registry.state import RegistryState
from sprawl.registry.stored_records import (
    AVRO,
    JsonObject,
    RegisteredSchema,
    SchemaRecord,
    StoredKey,
    StoredKind,
    guid_of,
    metadata_of,
    rules_of,
)
from sprawl.registry.subject_name import DEFAULT_CONTEXT, GLOBAL_CONTEXT, SubjectName
from sprawl.registry.tags import Place, tags_in, with_tags

MODES: Final = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT", "FORWARD")
_READ_ONLY: Final = ("READONLY", "READONLY_OVERRIDE")
_IMPORTING: Final = ("IMPORT", "FORWARD")
_ADDED: Final = frozenset(("defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"))
"""Settings that add something to each new schema."""
_SETTINGS: Final = _ADDED | {
    "alias",
    "aliasForDeks",
    "compatibility",
    "compatibilityGroup",
    "compatibilityPolicy",
    "normalize",
    "validateFields",
    "validateNewSchemas",
    "validateRules",
}
"""Settings of a subject. Clients may send others."""
_MAX_REFERENCES: Final = 1000
_LARGEST: Final = 1_000_000
"""Bytes of a record that Kafka's producers and consumers take without further settings."""
LATEST: Final = -1


@dataclass(frozen=True, slots=True)
class RegistryChange:
    answer: Any
    records: Sequence[SchemaRecord] = ()


@dataclass(frozen=True, slots=True)
class GivenSchema:
    """A schema as a request has it."""

    kind: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: JsonObject | None = None
    rules: JsonObject | None = None
    id: int = -1
    """Given by imports."""
    version: int = 0
    """Given by imports; -1 asks for the latest one."""
    keeps_tags: bool = False
    """The newest version's tags are added."""

    @classmethod
    def of(cls, body: Mapping[str, Any]) -> GivenSchema:
        """Parses a request body. Raises `KeyError`, `TypeError`, `ValueError`, `RegistryRefusal`."""
        if not isinstance(body.get("schema"), str | None):
            raise refusals.RegistryRefusal(400, "the `schema` field must be a string that contains the schema's JSON")
        number = body.get("id")
        submitted = cls(
            body.get("schemaType") or AVRO,
            str(body.get("schema") or ""),
            references_of(body.get("references")),
            metadata_of(body.get("metadata")),
            rules_of(body.get("ruleSet")),
            -1 if number is None else int(number),
            int(body.get("version") or 0),
            bool(body.get("propagateSchemaTags")),
        )
        return submitted.tagged(body.get("schemaTagsToAdd"), body.get("schemaTagsToRemove"))

    def tagged(self, added: list[JsonObject] | None, removed: list[JsonObject] | None) -> GivenSchema:
        """Returns the schema with other tags, as a request names them. Raises `KeyError`, `TypeError`,
        `RegistryRefusal`."""
        if not added and not removed:
            return self
        try:
            text = with_tags(self.kind, self.text, _tags_of(added), _tags_of(removed))
        except ValueError as problem:  # its JSON may be invalid
            raise refusals.invalid_schema(str(problem)) from None
        return replace(self, text=text, version=self.version or LATEST)


class RegistryChanges:
    def __init__(self, state: RegistryState) -> None:
        self._state = state

    # -- schemas ------------------------------------------------------------------------------------------------------

    def register(self, subject: str, given: GivenSchema, *, normalize: bool, force: bool = False) -> RegistryChange:
        """Registers a schema. The response is the registered version. Raises `RegistryRefusal`."""
        state, name = self._state, SubjectName.of(subject)
        if not name.is_valid:
            raise refusals.invalid_subject(subject)
        check_rules(given.rules)
        importing = state.mode(subject) in _IMPORTING
        normalize = normalize and not importing
        versions = state.versions(subject)
        alive = [version for version in versions if not version.deleted]
        # Producers register every schema that they use, so an existing schema is accepted in any mode, and even if it
        # fails the checks for new schemas.
        if given.text.strip() and not given.keeps_tags and not state.config(subject).keys() & _ADDED:
            parsed, wanted = self.parsed(subject, given, normalize=normalize)
            if (known := self.find(subject, wanted, parsed, _meant(given, alive))) is not None:
                return RegistryChange(known)
        sent = given
        if not importing:
            given = self._completed(subject, given, alive[-1] if alive else None)
        parsed, wanted = self.parsed(subject, given, normalize=normalize)
        if given.version == 0 and given != sent and (known := self.find(subject, wanted, parsed, alive)) is not None:
            return RegistryChange(known)
        self._check_mode(subject, given)
        if not importing:
            self._check_new(subject, given)
            problems = [] if force else self.problems(subject, wanted, parsed, alive)
            if problems:
                raise refusals.incompatible(subject, problems)
        made = self._made(
            subject, wanted, max([version.version for version in versions], default=0) + 1, importing=importing
        )
        context = SchemaRecord(
            StoredKey(StoredKind.CONTEXT, name.context), {"tenant": "default", "context": name.context}
        )
        records = [] if name.context in (DEFAULT_CONTEXT, *state.contexts) else [context]
        records += [
            SchemaRecord(version.key, None)
            for version in versions
            if version.deleted
            and version.id == made.id
            and version.version < made.version
            and not state.referring(version)
        ]
        return RegistryChange(made, [*records, made.record()])

    def _check_new(self, subject: str, submitted: GivenSchema) -> None:
        """Runs the checks that apply only to new schemas. Raises `RegistryRefusal`."""
        for reference in submitted.references:
            target = SubjectName.of(subject).reference(reference.subject)
            if self.version(target, reference.version, with_deleted=False) is None:
                raise refusals.no_reference(submitted.kind, reference.subject, reference.version)
        config = self._state.config(subject)
        parsed, _ = self.parsed(subject, submitted, normalize=False, new=config.get("validateNewSchemas") is not False)
        if config.get("validateFields") and (missing := parsed.missing_types()):
            message = f"no import or reference defines the type {', '.join(missing)}"
            raise refusals.invalid_schema(f"Invalid schema of type {submitted.kind}, details: {message}")

    def _made(self, subject: str, submitted: GivenSchema, following: int, *, importing: bool) -> RegisteredSchema:
        """Assigns a version and an ID to a schema. Raises `RegistryRefusal`.

        `following` is the subject's next version.
        """
        version = submitted.version if submitted.version > 0 else following
        if version != following and not importing:
            raise refusals.invalid_schema("Version is not one more than previous version")
        if not importing and (submitted.version != 0 or property_of(submitted.metadata, VERSION) is not None):
            submitted = replace(submitted, metadata=with_version(submitted.metadata, version))
        number = self._number(SubjectName.of(subject).context, submitted)
        made = RegisteredSchema(
            subject,
            version,
            number,
            submitted.kind,
            submitted.text,
            submitted.references,
            submitted.metadata,
            submitted.rules,
        )
        if len(made.record().encoded_value() or b"") > _LARGEST:
            raise refusals.RegistryRefusal(
                42209, f"the schema is too large: the limit for its record is {_LARGEST:,} bytes"
            )
        return made

    def parsed(
        self, subject: str, given: GivenSchema, *, normalize: bool, new: bool = False
    ) -> tuple[ParsedSchema, GivenSchema]:
        """Returns the schema as it is kept. Raises `RegistryRefusal` for an invalid one."""
        if given.kind not in FORMATS:
            raise refusals.invalid_schema(f"Invalid schema type {given.kind}")
        try:
            sources = self.references(subject, given.references)
            parsed = parse_schema(given.kind, given.text, sources, new=new)
            if normalize:
                parsed = parse_schema(given.kind, parsed.normalized(), sources)
                given = replace(given, references=tuple(sorted(set(given.references), key=astuple)))
        except SchemaError as problem:
            raise refusals.invalid_schema(f"Invalid schema of type {given.kind}, details: {problem}") from None
        return parsed, replace(given, text=parsed.text)

    def look_up(
        self, subject: str, given: GivenSchema, *, normalize: bool, with_deleted: bool
    ) -> RegisteredSchema | None:
        """Returns the version that equals a schema. Raises `RegistryRefusal` for an invalid one."""
        parsed, wanted = self.parsed(subject, given, normalize=normalize)
        versions = self._state.versions(subject, with_deleted=with_deleted)
        latest = self.version(subject, LATEST, with_deleted=False)
        registered = self.find(subject, wanted, parsed, versions, loosely=True)
        if registered is not None or latest is None:
            return registered
        return self.find(subject, self._with_details(subject, wanted, latest), parsed, versions, loosely=True)

    def references(self, subject: str, references: Sequence[Reference]) -> dict[str, str]:
        """Returns schemas by the name that others have for them. Those without references come first.

        Raises `SchemaError` if one is missing.
        """
        texts: dict[str, str] = {}
        begun: set[str] = set()

        def add(subject: str, references: Sequence[Reference]) -> None:
            for reference in references:
                if reference.name in begun:
                    continue
                begun.add(reference.name)
                if len(begun) > _MAX_REFERENCES:
                    raise SchemaError(f"it refers to more than {_MAX_REFERENCES} other schemas")
                target = self.version(SubjectName.of(subject).reference(reference.subject), reference.version)
                if target is None:
                    place = f'{reference.subject}" with version {reference.version}'
                    raise SchemaError(f'No schema reference found for subject "{place}')
                add(target.subject, target.references)
                texts[reference.name] = target.text

        try:
            add(subject, references)
        except RecursionError:
            raise SchemaError("its chain of references is too long") from None
        return texts

    def version(self, subject: str, version: int, *, with_deleted: bool = True) -> RegisteredSchema | None:
        """Returns a version of a subject; `LATEST`: the newest one that is not deleted."""
        if version == LATEST:
            alive = self._state.versions(subject, with_deleted=False)
            return alive[-1] if alive else None
        registered = self._state.subjects.get(subject, {}).get(version)
        return registered if registered is None or with_deleted or not registered.deleted else None

    def find(
        self,
        subject: str,
        given: GivenSchema,
        parsed: ParsedSchema,
        among: Sequence[RegisteredSchema],
        *,
        loosely: bool = False,
    ) -> RegisteredSchema | None:
        """Returns the version that is identical to the submitted schema, or else the newest equivalent version.

        `loosely`: or else the newest version that resembles it."""
        alike = [schema for schema in reversed(among) if schema.kind == given.kind and given.id in (-1, schema.id)]
        details = given.text, given.references, given.metadata, given.rules
        for candidate in alike:
            if (candidate.text, candidate.references, candidate.metadata, candidate.rules) == details:
                return candidate
        references = self._numbered(subject, given.references)
        candidates = [
            schema
            for schema in alike
            if schema.rules == given.rules
            and same_metadata(given.metadata, schema.metadata, schema.version)
            and (not references or self._numbered(subject, schema.references) == references)
        ]
        same = next((candidate for candidate in candidates if candidate.text == given.text), None)
        for is_match in (parsed.equals, parsed.resembles) if loosely else (parsed.equals,):
            same = same or next((schema for schema in candidates if self._matches(schema, is_match)), None)
        return same

    def _matches(self, schema: RegisteredSchema, is_match: Callable[[ParsedSchema], bool]) -> bool:
        try:
            return is_match(self.parse(schema))
        except SchemaError:
            return False

    def problems(
        self, subject: str, given: GivenSchema, parsed: ParsedSchema, older: Sequence[RegisteredSchema]
    ) -> list[str]:
        """Returns the reasons why a schema is incompatible with older versions, oldest first."""
        config = self._state.config(subject)
        level, lenient = str(config["compatibilityLevel"]), config.get("compatibilityPolicy") == "LENIENT"
        checks_fields = bool(config.get("validateFields"))
        reserved = self._reserved_problems(given, parsed, older) if checks_fields else []
        group = config.get("compatibilityGroup")
        if group is not None:
            wanted = property_of(given.metadata, group)
            older = [schema for schema in older if property_of(schema.metadata, group) == wanted]
        try:
            reasons = reserved + compatibility_problems(level, given.kind, parsed, older, self.parse, lenient=lenient)
        except SchemaError as problem:
            reasons = [f"an older version cannot be compared: {problem}"]
        settings = f"{{validateFields: '{str(checks_fields).lower()}', compatibility: '{level}'}}"
        return [*reasons, settings] if reasons else []

    @staticmethod
    def _reserved_problems(given: GivenSchema, parsed: ParsedSchema, older: Sequence[RegisteredSchema]) -> list[str]:
        """Checks the field names that metadata reserves, so that a new version cannot reuse a removed field."""
        reserved = reserved_fields(given.metadata)
        removed = reserved_fields(older[-1].metadata) - reserved if older else set()
        used = reserved.intersection(parsed.fields())
        kinds = {"REMOVED": (removed, "must stay reserved"), "USED": (used, "is reserved")}
        return [
            f"{{errorType:'RESERVED_FIELD_{kind}', description:'The field {name} {reason}'}}"
            for kind, (names, reason) in kinds.items()
            for name in sorted(names)
        ]

    def parse(self, schema: RegisteredSchema) -> ParsedSchema:
        """Parses a registered schema with its references. Raises `SchemaError`."""
        return parse_schema(schema.kind, schema.text, self.references(schema.subject, schema.references))

    def _check_mode(self, subject: str, submitted: GivenSchema) -> None:
        """Checks that the subject is writable, and that the schema has an ID exactly if it is in import mode.

        Raises `RegistryRefusal`.
        """
        mode, context = self._state.mode(subject), SubjectName.of(subject).prefix
        what = f"Subject {subject} in context {context}"
        self._reject_if_read_only(subject)
        if submitted.id >= 0 and mode not in _IMPORTING:
            raise refusals.not_permitted(f"{what} is not in import mode")
        if submitted.id < 0 and mode in _IMPORTING:
            raise refusals.not_permitted(f"{what} is not in read-write mode")

    def _completed(self, subject: str, submitted: GivenSchema, latest: RegisteredSchema | None) -> GivenSchema:
        """Adds the metadata and rules from the newest version and the configuration. Raises `RegistryRefusal`."""
        if not submitted.text.strip():
            if latest is None:
                raise refusals.invalid_schema("Empty schema")
            submitted = replace(submitted, text=latest.text, kind=latest.kind, references=latest.references)
        elif submitted.keeps_tags and latest is not None:
            try:
                submitted = replace(
                    submitted, text=with_tags(submitted.kind, submitted.text, tags_in(latest.kind, latest.text))
                )
            except SchemaError as problem:
                raise refusals.invalid_schema(str(problem)) from None
        return self._with_details(subject, submitted, latest)

    def _with_details(self, subject: str, submitted: GivenSchema, latest: RegisteredSchema | None) -> GivenSchema:
        """Adds metadata and rules of the newest version and of the configuration."""
        config = self._state.config(subject)
        metadata = submitted.metadata if submitted.metadata is not None or latest is None else latest.metadata
        rules = submitted.rules if submitted.rules is not None or latest is None else latest.rules
        metadata = merged_metadata(config.get("defaultMetadata"), metadata, config.get("overrideMetadata"))
        rules = merged_rules(config.get("defaultRuleSet"), rules, config.get("overrideRuleSet"))
        return replace(submitted, metadata=metadata_of(metadata), rules=rules_of(rules))

    def _number(self, context: str, submitted: GivenSchema) -> int:
        """Returns the id of a new version. Equal schemas of a context share one. Raises `RegistryRefusal`."""
        state = self._state
        guid = guid_of(submitted.text, submitted.references, submitted.metadata, submitted.rules)
        if submitted.id < 0:
            return state.id_of(context, guid) or state.next_id(context)
        if any(schema.guid != guid for schema in state.by_id(context, submitted.id)):
            place = "" if context == DEFAULT_CONTEXT else f":{context}:"
            raise refusals.not_permitted(
                f"Overwrite new schema with id {submitted.id} in context {place} is not permitted."
            )
        return submitted.id

    def _numbered(self, subject: str, references: Sequence[Reference]) -> list[Reference]:
        """Replaces the version -1, which stands for the latest one."""
        numbered = []
        for reference in references:
            target = self.version(SubjectName.of(subject).reference(reference.subject), reference.version)
            numbered.append(reference if target is None else replace(reference, version=target.version))
        return numbered

    # -- deletion -----------------------------------------------------------------------------------------------------

    def delete_subject(self, subject: str, *, permanent: bool) -> RegistryChange:
        """Deletes a subject. The response lists the deleted versions. Raises `RegistryRefusal`."""
        if not self._state.has(subject, with_deleted=True):
            raise refusals.no_subject(subject)
        if not permanent and not self._state.has(subject, with_deleted=False):
            raise refusals.subject_deleted(subject)
        self._reject_if_read_only(subject)
        versions = self._state.versions(subject, with_deleted=permanent)
        for version in versions:
            if any(other.subject != subject for other in self._referring(version, with_deleted=permanent)):
                raise refusals.referenced(subject, version.version)
            if permanent and not version.deleted:
                raise refusals.subject_not_deleted(subject)
        numbers = [version.version for version in versions]
        if not permanent:
            key = StoredKey(StoredKind.DELETE_SUBJECT, subject)
            return RegistryChange(numbers, [SchemaRecord(key, {"subject": subject, "version": numbers[-1]})])
        return RegistryChange(numbers, self._removal(subject, versions[::-1]))

    def delete_version(self, subject: str, version: int, *, permanent: bool) -> RegistryChange:
        """Deletes a version. The response is its number. Raises `RegistryRefusal`."""
        registered = self.version(subject, version)
        if registered is None:
            unknown = not self._state.has(subject, with_deleted=True)
            raise refusals.no_subject(subject) if unknown else refusals.no_version(version)
        if registered.deleted and not permanent:
            raise refusals.version_deleted(subject, version)
        self._reject_if_read_only(subject)
        if self._referring(registered, with_deleted=permanent):
            raise refusals.referenced(subject, registered.version)
        if permanent and not registered.deleted:
            raise refusals.version_not_deleted(subject, version)
        records = self._removal(subject, [registered]) if permanent else [replace(registered, deleted=True).record()]
        return RegistryChange(registered.version, records)

    def delete_context(self, context: str) -> RegistryChange:
        """Returns the change that deletes an empty context. Raises `RegistryRefusal`."""
        if self._state.has(str(SubjectName(context, "")), with_deleted=True):
            raise refusals.context_not_empty(context)
        return RegistryChange(None, [SchemaRecord(StoredKey(StoredKind.CONTEXT, context), None)])

    def _referring(self, schema: RegisteredSchema, *, with_deleted: bool) -> list[RegisteredSchema]:
        return [referrer for referrer in self._state.referring(schema) if with_deleted or not referrer.deleted]

    def _removal(self, subject: str, versions: Sequence[RegisteredSchema]) -> list[SchemaRecord]:
        """Permanently deletes versions. Their IDs stay reserved, and the settings are deleted with the last version."""
        state = self._state
        records = [SchemaRecord(StoredKey(StoredKind.NOOP), state.highest_ids())]
        records += [SchemaRecord(version.key, None) for version in versions]
        if len(versions) == len(state.subjects[subject]):
            for kind, settings in ((StoredKind.MODE, state.modes), (StoredKind.CONFIG, state.configs)):
                if subject in settings:
                    records.append(SchemaRecord(StoredKey(kind, subject), None))
        return records

    def _reject_if_read_only(self, subject: str) -> None:
        if self._state.mode(subject) in _READ_ONLY:
            context = SubjectName.of(subject).prefix
            raise refusals.not_permitted(f"Subject {subject} in context {context} is in read-only mode")

    # -- settings -----------------------------------------------------------------------------------------------------

    def set_config(self, subject: str | None, given: Mapping[str, Any]) -> RegistryChange:
        """Updates a configuration. The response has the resulting settings. Raises `RegistryRefusal`."""
        if subject is not None and not SubjectName.of(subject).names_settings:
            raise refusals.invalid_subject(subject)
        self._reject_if_read_only(subject or "")
        changed = {name: value for name, value in given.items() if name in _SETTINGS}
        if "compatibility" in changed:
            level = changed.pop("compatibility")
            changed["compatibilityLevel"] = None if level is None else str(level).upper()
            if level is not None and changed["compatibilityLevel"] not in LEVELS:
                raise refusals.invalid_level()
        policy = changed.get("compatibilityPolicy")
        if policy not in (None, "STRICT", "LENIENT"):
            raise refusals.RegistryRefusal(
                42203, f"compatibilityPolicy {policy} is not supported: use STRICT or LENIENT"
            )
        for name in ("defaultRuleSet", "overrideRuleSet"):
            check_rules(changed.get(name))
        config = self._state.configs.get(subject, {}) | changed
        config = {name: value for name, value in config.items() if value is not None}
        about = {} if subject is None else {"subject": subject}
        return RegistryChange(config, [SchemaRecord(StoredKey(StoredKind.CONFIG, subject), about | config)])

    def delete_config(self, subject: str | None) -> RegistryChange:
        """Deletes a configuration. The response has the previous settings. Raises `RegistryRefusal`."""
        self._reject_if_read_only(subject or "")
        config = self._state.configs.get(subject)
        if config is None and subject is not None:
            raise refusals.no_subject(subject)
        former = self._state.config(None) if config is None else config
        return RegistryChange(former, [SchemaRecord(StoredKey(StoredKind.CONFIG, subject), None)])

    def set_mode(self, subject: str | None, mode: str | None, *, force: bool) -> RegistryChange:
        """Sets the mode, or removes it if None. The response is the mode. Raises `RegistryRefusal`."""
        if subject is not None and not SubjectName.of(subject).names_settings:
            raise refusals.invalid_subject(subject)
        if mode is None:
            return RegistryChange({}, [SchemaRecord(StoredKey(StoredKind.MODE, subject), None)])
        if mode not in MODES:
            raise refusals.invalid_mode()
        if mode == "FORWARD" and subject != str(SubjectName(GLOBAL_CONTEXT, "")):
            raise refusals.RegistryRefusal(42204, "Forward mode only supported on global level")
        records: list[SchemaRecord] = []
        if mode == "IMPORT" and self._state.mode(subject) != mode and not force:
            records = self._clearance(subject)
        about = {} if subject is None else {"subject": subject}
        records.append(SchemaRecord(StoredKey(StoredKind.MODE, subject), about | {"mode": mode}))
        return RegistryChange({"mode": mode}, records)

    def _clearance(self, subject: str | None) -> list[SchemaRecord]:
        """Removes soft-deleted schemas, so that imported ones can have their ids. Raises `RegistryRefusal`."""
        schemas = list(self._state.matching(subject))
        if any(not schema.deleted for schema in schemas):
            raise refusals.not_permitted("Cannot import since found existing subjects")
        for schema in schemas:
            if self._state.referring(schema):
                raise refusals.referenced(schema.subject, schema.version)
        return [SchemaRecord(schema.key, None) for schema in schemas]

    def delete_mode(self, subject: str | None, *, recursive: bool) -> RegistryChange:
        """Deletes the mode. The response is the previous one. Raises `RegistryRefusal`."""
        modes = self._state.modes
        if subject is not None and subject not in modes and not recursive:
            raise refusals.no_subject(subject)
        name = SubjectName.of(subject or "")
        within = [
            mode
            for mode in modes
            if mode is not None and mode != subject and name.is_context and SubjectName.of(mode).context == name.context
        ]
        records = [SchemaRecord(StoredKey(StoredKind.MODE, name), None) for name in [subject, *within * recursive]]
        former = modes.get(subject) or (self._state.mode(None) if subject is None else None)
        return RegistryChange({} if former is None else {"mode": former}, records)


def _meant(submitted: GivenSchema, alive: Sequence[RegisteredSchema]) -> Sequence[RegisteredSchema]:
    """Returns the existing versions that a submitted schema may match."""
    if submitted.version <= 0:
        return alive if submitted.version == 0 else alive[-1:]
    return [schema for schema in alive if (schema.version, schema.id) == (submitted.version, submitted.id)]


def _tags_of(entries: list[JsonObject] | None) -> dict[Place, list[str]]:
    """Groups a request's tags by entity type and path. Raises `KeyError`, `TypeError`."""
    tags: dict[Place, list[str]] = {}
    for entry in entries or ():
        entity = entry["schemaEntity"]
        tags.setdefault((entity["entityType"], entity["entityPath"].removeprefix(".")), []).extend(entry["tags"])
    return tags
