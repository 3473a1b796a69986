"""Implements the REST API of Confluent's registry: routes a request, checks access, and responds from the state.

It does no I/O. A response may come with records, and is only valid once those are written.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import parse_qs, unquote
from uuid import UUID

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import Operation
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import exact_number, write_json
from sprawl.registry import refusals
from sprawl.registry.changes import LATEST, GivenSchema, RegistryChange, RegistryChanges
from sprawl.registry.formats import FORMATS
from sprawl.registry.refusals import RegistryRefusal
from sprawl.registry.rules import merged_rules, rule_types, without_rules
from sprawl.registry.state import RegistryState
from sprawl.registry.stored_records import JsonObject, RegisteredSchema, SchemaRecord, metadata_of, rules_of
from sprawl.registry.subject_access import SubjectAccess
from sprawl.registry.subject_name import DEFAULT_CONTEXT, EVERY_CONTEXT, SubjectName, context_named
from sprawl.registry.tags import tags_in
from sprawl_protocol.text import InvalidFieldError, check_text

_MAX_SCHEMAS: Final = 1000
"""Schemas in one response; clients ask for further ones with `offset`."""
_LONG: Final = 64 * 1024
_QUOTED_CHARACTERS: Final = 40
_POSITION_CHARACTERS: Final = 200
_OF_READERS: Final = ("ts", "deleted")
"""Parts of a version that a client knows already if it has sent the schema."""
_ANY: Final = "-"
"""Stands for all namespaces or names of resources."""
_PARSING: Final = frozenset(("format", "findTags"))
"""Parameters for which the schema must be parsed."""


@dataclass(frozen=True, slots=True)
class RestAnswer:
    status: int
    content: Any
    """Becomes JSON. None: there is no body."""
    records: Sequence[SchemaRecord] = ()

    @property
    def body(self) -> str:
        if isinstance(self.content, _PlainText):
            return str(self.content)
        return "" if self.content is None else write_json(self.content)

    @property
    def is_long(self) -> bool:
        """True if a thread should write the body."""
        return isinstance(self.content, dict) and len(self.content.get("schema", "")) > _LONG


@dataclass(frozen=True, slots=True)
class RestCall:
    """A request, as its operation needs it."""

    access: SubjectAccess
    path: Mapping[str, str]
    query: Mapping[str, list[str]] = field(default_factory=dict)
    body: JsonObject = field(default_factory=dict)

    def text(self, name: str) -> str:
        return self.query.get(name, [""])[0]

    def flag(self, name: str) -> bool:
        return self.text(name).lower() == "true"

    def page(self, found: Iterable[Any], maximum: int | None = None) -> list[Any]:
        """Returns the part of a list that `offset` and `limit` ask for."""
        offset, limit = _number(self.text("offset") or "0"), _number(self.text("limit") or "-1")
        is_valid = limit > 0 and (maximum is None or limit <= maximum)
        return list(found)[max(offset, 0) :][: limit if is_valid else maximum]


RestOperation = Callable[["RegistryApi", RestCall], Any]
"""Returns the response, or a `RegistryChange`. Raises `RegistryRefusal`."""


@dataclass(frozen=True, slots=True)
class RestRoute:
    method: str
    path: re.Pattern[str]
    do: RestOperation
    quick: bool
    """True if the operation parses no schema, and its cost is independent of the number of schemas."""


_ROUTES: Final[list[RestRoute]] = []


def _route(method: str, path: str, *, quick: bool = False) -> Callable[[RestOperation], RestOperation]:
    """Registers a REST operation. In `path`, `{name}` matches one path segment."""

    def declare(do: RestOperation) -> RestOperation:
        pattern = re.compile(re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", path) + "/?")
        _ROUTES.append(RestRoute(method, pattern, do, quick))
        return do

    return declare


class RegistryApi:
    def __init__(self, state: RegistryState, cluster_id: str, version: str) -> None:
        self._state = state
        self._changes = RegistryChanges(state)
        self._cluster_id = cluster_id
        self._version = version

    def answer(self, request: RestRequest, access: SubjectAccess) -> RestAnswer:
        try:
            query, path = parse_qs(request.query, keep_blank_values=True), request.path
            if path.startswith("/contexts/"):
                path, query = _within_context(path, query)
            route, parts = _route_of(request.method, path)
            result = route.do(self, RestCall(access, parts, query, _body(request.body)))
        except RegistryRefusal as refusal:
            return RestAnswer(refusal.status, {"error_code": refusal.code, "message": refusal.message})
        except UnicodeEncodeError as problem:  # `_body` has checked all text, except for escapes inside a schema
            character = f"U+{ord(problem.object[problem.start]):04X}"
            message = f"schema is not valid Unicode: it contains an unpaired surrogate ({character})"
            return RestAnswer(400, {"error_code": 400, "message": f"{message}; remove it, or send the whole character"})
        except (KeyError, TypeError, AttributeError, ValueError, RecursionError) as problem:
            return RestAnswer(422, {"error_code": 422, "message": f"the request is malformed: {problem!r}"})
        records: Sequence[SchemaRecord] = ()
        if isinstance(result, RegistryChange):
            result, records = result.answer, result.records
        return RestAnswer(204 if result is None else 200, result, records)

    # -- subjects -----------------------------------------------------------------------------------------------------

    @_route("GET", "/subjects")
    def list_subjects(self, call: RestCall) -> Any:
        prefix = (call.query.get("subjectPrefix") or [EVERY_CONTEXT])[0]
        subjects = []
        for subject in sorted(self._state.subjects):
            gone = all(schema.deleted for schema in self._state.subjects[subject].values())
            wanted = gone if call.flag("deletedOnly") else not gone or call.flag("deleted")
            if wanted and _has_prefix(subject, prefix) and call.access.allows(Operation.DESCRIBE, subject):
                subjects.append(subject)
        return call.page(subjects)

    @_route("POST", "/subjects/{subject}")
    def look_up(self, call: RestCall) -> Any:
        subject = self._subject(call, Operation.DESCRIBE)
        submitted = _given(call)
        with_deleted = call.flag("deleted")
        for qualified in self._in_contexts(subject):
            try:
                normalize = self._normalizes(call, qualified)
                registered = self._changes.look_up(qualified, submitted, normalize=normalize, with_deleted=with_deleted)
            except RegistryRefusal:
                if qualified == subject:
                    raise
                continue
            if registered is not None:
                return _without(self._shown(registered, call), *_OF_READERS)
        self._must_exist(subject, with_deleted=call.flag("deleted"))
        raise refusals.no_schema()

    @_route("DELETE", "/subjects/{subject}")
    def delete_subject(self, call: RestCall) -> Any:
        return self._changes.delete_subject(self._subject(call, Operation.DELETE), permanent=call.flag("permanent"))

    @_route("GET", "/subjects/{subject}/metadata")
    def newest_with_metadata(self, call: RestCall) -> Any:
        subject = self._subject(call, Operation.DESCRIBE)
        wanted = dict(zip(call.query.get("key", []), call.query.get("value", []), strict=False)).items()
        for schema in reversed(self._state.versions(subject, with_deleted=call.flag("deleted"))):
            if schema.metadata is not None and wanted <= (schema.metadata.get("properties") or {}).items():
                return self._shown(schema, call)
        self._must_exist(subject, with_deleted=call.flag("deleted"))
        raise refusals.no_schema()

    # -- versions -----------------------------------------------------------------------------------------------------

    @_route("GET", "/subjects/{subject}/versions", quick=True)
    def list_versions(self, call: RestCall) -> Any:
        subject = self._subject(call, Operation.DESCRIBE)
        only_deleted, negative = call.flag("deletedOnly"), call.flag("deletedAsNegative")
        with_deleted = call.flag("deleted") or only_deleted
        self._must_exist(subject, with_deleted=with_deleted)
        schemas = self._state.versions(subject, with_deleted=with_deleted or negative)
        numbers = (
            -schema.version if negative and schema.deleted else schema.version
            for schema in schemas
            if negative or schema.deleted or not only_deleted
        )
        return call.page(numbers)

    @_route("POST", "/subjects/{subject}/versions")
    def register(self, call: RestCall) -> Any:
        subject = self._subject(call, Operation.WRITE)
        normalize, force = self._normalizes(call, subject), call.flag("force")
        made = self._changes.register(subject, _given(call), normalize=normalize, force=force)
        shown = self._shown(made.answer, call)
        if made.answer.kind == "PROTOBUF" and call.body.get("schema"):
            # Python clients cache the response, and need a descriptor if they sent one.
            shown["schema"] = call.body["schema"]
        return RegistryChange(_without(shown, "subject", *_OF_READERS), made.records)

    @_route("GET", "/subjects/{subject}/versions/{version}", quick=True)
    def version(self, call: RestCall) -> Any:
        return self._shown(self._version_of(call), call)

    @_route("GET", "/subjects/{subject}/versions/{version}/schema", quick=True)
    def version_text(self, call: RestCall) -> Any:
        return _PlainText(self._shown(self._version_of(call), call)["schema"])

    @_route("GET", "/subjects/{subject}/versions/{version}/referencedby")
    def referring(self, call: RestCall) -> Any:
        referring = self._state.referring(self._version_of(call, with_deleted=True))
        return call.page(sorted({schema.id for schema in referring if call.flag("deleted") or not schema.deleted}))

    @_route("POST", "/subjects/{subject}/versions/{version}/tags")
    def change_tags(self, call: RestCall) -> Any:
        """Registers a version again, with other tags, metadata and rules."""
        subject, old, body = self._subject(call, Operation.WRITE), self._version_of(call), call.body
        if old.subject != subject:
            raise refusals.no_subject(subject)
        newest = self._changes.version(subject, LATEST, with_deleted=False)
        rules = body.get("ruleSet")
        if body.get("rulesToMerge") or body.get("rulesToRemove"):
            if rules is not None:
                message = "ruleSet should be omitted if specifying rulesToMerge or rulesToRemove"
                raise RegistryRefusal(42210, message)
            rules = merged_rules(None if newest is None else newest.rules, body.get("rulesToMerge"))
            rules = without_rules(rules, body.get("rulesToRemove") or [])
        metadata = body.get("metadata") or old.metadata
        version = int(body.get("newVersion") or LATEST)
        submitted = GivenSchema(
            old.kind, old.text, old.references, metadata_of(metadata), rules_of(rules), version=version
        )
        submitted = submitted.tagged(body.get("tagsToAdd"), body.get("tagsToRemove"))
        made = self._changes.register(subject, submitted, normalize=False)
        return RegistryChange(self._shown(made.answer, call), made.records)

    @_route("DELETE", "/subjects/{subject}/versions/{version}")
    def delete_version(self, call: RestCall) -> Any:
        subject, version = self._subject(call, Operation.DELETE), _version(call.path["version"])
        return self._changes.delete_version(subject, version, permanent=call.flag("permanent"))

    # -- compatibility ------------------------------------------------------------------------------------------------

    @_route("POST", "/compatibility/subjects/{subject}/versions")
    def test_all(self, call: RestCall) -> Any:
        subject = self._subject(call, Operation.DESCRIBE)
        return self._test(call, subject, self._state.versions(subject, with_deleted=False))

    @_route("POST", "/compatibility/subjects/{subject}/versions/{version}")
    def test_one(self, call: RestCall) -> Any:
        subject, version = self._subject(call, Operation.DESCRIBE), _version(call.path["version"])
        registered = self._changes.version(subject, version, with_deleted=False)
        if registered is None and version != LATEST:
            raise refusals.no_version(version)
        return self._test(call, subject, [] if registered is None else [registered])

    def _test(self, call: RestCall, subject: str, older: Sequence[RegisteredSchema]) -> Any:
        verbose = call.flag("verbose")
        try:
            normalize = self._normalizes(call, subject)
            strict = self._state.config(subject).get("validateNewSchemas") is not False
            parsed, submitted = self._changes.parsed(subject, _given(call), normalize=normalize, new=strict)
        except RegistryRefusal as refusal:
            if not verbose:
                raise
            return {"is_compatible": False, "messages": [refusal.message]}
        problems = self._changes.problems(subject, submitted, parsed, older)
        return {"is_compatible": not problems} | ({"messages": problems} if verbose else {})

    # -- schemas ------------------------------------------------------------------------------------------------------

    @_route("GET", "/schemas")
    def list_schemas(self, call: RestCall) -> Any:
        schemas: list[RegisteredSchema] = []
        prefix, rule = call.text("subjectPrefix"), call.text("ruleType")
        aliases = self._aliases() if call.flag("aliases") else {}
        for subject in sorted(self._state.subjects):
            named = any(_has_prefix(name, prefix) for name in (subject, *aliases.get(subject, ())))
            if named and call.access.allows(Operation.DESCRIBE, subject):
                versions = self._state.versions(subject, with_deleted=call.flag("deleted"))
                schemas += versions[-1:] if call.flag("latestOnly") else versions
        if rule:
            schemas = [schema for schema in schemas if rule in rule_types(schema.rules)]
        return [
            self._shown(schema, call) | ({"aliases": aliases[schema.subject]} if schema.subject in aliases else {})
            for schema in call.page(schemas, _MAX_SCHEMAS)
        ]

    def _aliases(self) -> dict[str, list[str]]:
        """Returns the other names of subjects."""
        aliases: dict[str, list[str]] = {}
        for subject in sorted(config for config in self._state.configs if config is not None):
            target = self._aliased(subject)
            if target != subject:
                aliases.setdefault(target, []).append(subject)
        return aliases

    @_route("GET", "/schemas/types", quick=True)
    def types(self, call: RestCall) -> Any:
        return list(FORMATS)

    @_route("GET", "/schemas/ids/{id}", quick=True)
    def by_id(self, call: RestCall) -> Any:
        schema = next(self._by_id(call))
        shown = _without(self._shown(schema, call), "id")
        if call.flag("fetchMaxId"):
            shown["maxId"] = self._state.max_ids[SubjectName.of(schema.subject).context]
        return shown

    @_route("GET", "/schemas/ids/{id}/schema", quick=True)
    def text_by_id(self, call: RestCall) -> Any:
        return _PlainText(self._shown(next(self._by_id(call)), call)["schema"])

    @_route("GET", "/schemas/ids/{id}/subjects")
    def subjects_by_id(self, call: RestCall) -> Any:
        return call.page(dict.fromkeys(schema.subject for schema in self._listed_by_id(call)))

    @_route("GET", "/schemas/ids/{id}/versions")
    def versions_by_id(self, call: RestCall) -> Any:
        return call.page({"subject": schema.subject, "version": schema.version} for schema in self._listed_by_id(call))

    @_route("GET", "/schemas/guids/{guid}", quick=True)
    def by_guid(self, call: RestCall) -> Any:
        for context, number in self._ids_of(call.path["guid"]):
            for schema in self._state.by_id(context, number):
                if call.access.allows(Operation.DESCRIBE, schema.subject):
                    shown = self._shown(schema, call)
                    return _without(shown, "id", "subject", "version")
        raise refusals.no_schema(call.path["guid"])

    @_route("GET", "/schemas/guids/{guid}/ids", quick=True)
    def ids_by_guid(self, call: RestCall) -> Any:
        return [{"context": context, "id": number} for context, number in self._ids_of(call.path["guid"])]

    # -- settings -----------------------------------------------------------------------------------------------------

    @_route("GET", "/config", quick=True)
    @_route("GET", "/config/{subject}", quick=True)
    def config(self, call: RestCall) -> Any:
        subject = self._scope(call, Operation.DESCRIBE_CONFIGS)
        if subject is None or call.flag("defaultToGlobal") or subject in self._state.configs:
            return self._state.config(subject)
        raise refusals.no_own_level(subject)

    @_route("PUT", "/config")
    @_route("PUT", "/config/{subject}")
    def set_config(self, call: RestCall) -> Any:
        made = self._changes.set_config(self._scope(call, Operation.ALTER_CONFIGS), call.body)
        shown = dict(made.answer)
        if "compatibilityLevel" in shown:  # the request and its response have another name for it
            shown = {"compatibility": shown.pop("compatibilityLevel"), **shown}
        return RegistryChange(shown, made.records)

    @_route("DELETE", "/config")
    @_route("DELETE", "/config/{subject}")
    def delete_config(self, call: RestCall) -> Any:
        return self._changes.delete_config(self._scope(call, Operation.ALTER_CONFIGS))

    @_route("GET", "/mode", quick=True)
    @_route("GET", "/mode/{subject}", quick=True)
    def mode(self, call: RestCall) -> Any:
        subject = self._scope(call, Operation.DESCRIBE_CONFIGS)
        if subject is None or call.flag("defaultToGlobal") or subject in self._state.modes:
            return {"mode": self._state.mode(subject)}
        raise refusals.no_own_mode(subject)

    @_route("PUT", "/mode")
    @_route("PUT", "/mode/{subject}")
    def set_mode(self, call: RestCall) -> Any:
        requested = call.body["mode"]
        mode = None if requested is None else str(requested).upper()
        return self._changes.set_mode(self._scope(call, Operation.ALTER_CONFIGS), mode, force=call.flag("force"))

    @_route("DELETE", "/mode")
    @_route("DELETE", "/mode/{subject}")
    def delete_mode(self, call: RestCall) -> Any:
        scope = self._scope(call, Operation.ALTER_CONFIGS)
        return self._changes.delete_mode(scope, recursive=call.flag("recursive"))

    @_route("GET", "/contexts")
    def contexts(self, call: RestCall) -> Any:
        prefix = call.text("contextPrefix")
        return call.page(
            context for context in (DEFAULT_CONTEXT, *sorted(self._state.contexts)) if context.startswith(prefix)
        )

    @_route("DELETE", "/contexts/{context}")
    def delete_context(self, call: RestCall) -> Any:
        call.access.require(Operation.ALTER_CONFIGS, None)
        return self._changes.delete_context(context_named(unquote(call.path["context"])))

    # -- associations -------------------------------------------------------------------------------------------------

    @_route("GET", "/associations/subjects/{subject}", quick=True)
    @_route("GET", "/associations/resources/{id}", quick=True)
    @_route("GET", "/associations/resources/{namespace}/{name}", quick=True)
    def associations(self, call: RestCall) -> Any:
        """Lists the subject associations that serializers query.

        A topic has the default subject unless another registry assigned one.
        """
        path = {name: unquote(value) for name, value in call.path.items()}
        wanted = {
            "subject": path.get("subject"),
            "resourceId": path.get("id"),
            "resourceNamespace": path.get("namespace"),
            "resourceName": path.get("name"),
            "resourceType": call.text("resourceType") or "topic",
            "lifecycle": call.text("lifecycle") or None,
        }
        parts = call.query.get("associationType")
        return call.page(
            _without(association, "tenant")
            for association in self._state.associations.values()
            if all(value in (None, _ANY, association.get(name)) for name, value in wanted.items())
            and (parts is None or association.get("associationType") in parts)
            and call.access.allows(Operation.DESCRIBE, association["subject"])
        )

    @_route("POST", "/associations")
    @_route("PUT", "/associations/resources/{id}")
    @_route("DELETE", "/associations/resources/{id}")
    def change_associations(self, call: RestCall) -> Any:
        raise refusals.not_permitted(
            "Sprawl does not support associating subjects with topics: set subject.name.strategy in the clients instead"
        )

    # -- the server ---------------------------------------------------------------------------------------------------

    @_route("GET", "/", quick=True)
    @_route("POST", "/", quick=True)
    def root(self, call: RestCall) -> Any:
        """Responds to clients that only check whether the registry is reachable."""
        return {}

    @_route("GET", "/v1/metadata/id", quick=True)
    def cluster(self, call: RestCall) -> Any:
        clusters = {"kafka-cluster": self._cluster_id, "schema-registry-cluster": "schema-registry"}
        return {"id": "", "scope": {"path": [], "clusters": clusters}}

    @_route("GET", "/v1/metadata/deployment", quick=True)
    def deployment(self, call: RestCall) -> Any:
        return {"attributes": []}

    @_route("GET", "/v1/metadata/version", quick=True)
    def server_version(self, call: RestCall) -> Any:
        return {"version": self._version, "commitId": ""}

    # -- what operations have in common -------------------------------------------------------------------------------

    def _subject(self, call: RestCall, operation: Operation) -> str:
        """Returns the subject of the path, or the one for which its configuration makes it an alias. Raises
        `RegistryRefusal`."""
        subject = self._aliased(unquote(call.path["subject"]))
        call.access.require(operation, subject)
        return subject

    def _must_exist(self, subject: str, *, with_deleted: bool) -> None:
        if not self._state.has(subject, with_deleted=with_deleted):
            raise refusals.no_subject(subject)

    def _aliased(self, text: str) -> str:
        subject = str(SubjectName.of(text))
        alias = self._state.configs.get(subject, {}).get("alias")
        return SubjectName.of(subject).reference(alias) if alias else subject

    def _scope(self, call: RestCall, operation: Operation) -> str | None:
        """Returns the subject or context of a setting; None for the default context. Raises `RegistryRefusal`."""
        subject = str(SubjectName.of(unquote(call.path.get("subject", "")))) or None
        call.access.require(operation, subject)
        return subject

    def _normalizes(self, call: RestCall, subject: str) -> bool:
        return call.flag("normalize") or bool(self._state.config(subject).get("normalize"))

    def _in_contexts(self, subject: str) -> list[str]:
        """Returns the subject. A subject without a context also stands for the same name in every other context."""
        if SubjectName.of(subject).context != DEFAULT_CONTEXT:
            return [subject]
        return [subject, *(str(SubjectName(context, subject)) for context in sorted(self._state.contexts))]

    def _version_of(self, call: RestCall, *, with_deleted: bool = False) -> RegisteredSchema:
        """Returns the schema for the subject and version in the request's path. Raises `RegistryRefusal`."""
        subject, version = self._subject(call, Operation.DESCRIBE), _version(call.path["version"])
        with_deleted = with_deleted or call.flag("deleted")
        for qualified in self._in_contexts(subject):
            registered = self._changes.version(qualified, version, with_deleted=with_deleted)
            if registered is not None:
                return registered
        self._must_exist(subject, with_deleted=with_deleted)
        raise refusals.no_version("latest" if version == LATEST else version)

    def _by_id(self, call: RestCall) -> Iterator[RegisteredSchema]:
        """Yields the versions that have the id and may be seen: first those of the subject that the client names.

        Thousands of subjects may share a schema such as `"string"`, so take no more than you need. Without a context,
        the client's subject may be one of any context. Raises `RegistryRefusal` if there is none.
        """
        number = _number(call.path["id"])
        exists = visible = False
        for schema in self._with_id(number, self._aliased(call.text("subject"))):
            exists = True
            if call.access.allows(Operation.DESCRIBE, schema.subject):
                visible = True
                yield schema
        if not exists:
            raise refusals.no_schema(number)
        if not visible:
            raise RegistryRefusal(40301, f"you are not authorized to describe any subject with schema {number}")

    def _with_id(self, number: int, subject: str) -> Iterator[RegisteredSchema]:
        name = SubjectName.of(subject)
        for qualified in [] if name.is_context else self._in_contexts(subject):
            own = [schema for schema in self._state.versions(qualified) if schema.id == number]
            if own:
                yield from own
                others = self._state.by_id(SubjectName.of(qualified).context, number)
                yield from (schema for schema in others if schema.subject != qualified)
                return
        if name.is_context or name.context == DEFAULT_CONTEXT:
            yield from self._state.by_id(name.context, number)

    def _listed_by_id(self, call: RestCall) -> Iterator[RegisteredSchema]:
        return (schema for schema in self._by_id(call) if call.flag("deleted") or not schema.deleted)

    def _ids_of(self, guid: str) -> list[tuple[str, int]]:
        """Returns contexts and ids of a schema. Raises `RegistryRefusal`."""
        try:
            wanted = UUID(guid)
        except ValueError:
            raise refusals.no_schema(guid) from None
        contexts = (DEFAULT_CONTEXT, *sorted(self._state.contexts))
        ids = ((context, self._state.id_of(context, wanted)) for context in contexts)
        return [(context, number) for context, number in ids if number is not None]

    def _shown(self, schema: RegisteredSchema, call: RestCall) -> JsonObject:
        """Returns a schema's JSON representation, as the query parameters specify. Raises `RegistryRefusal`."""
        style, wanted = call.text("format"), set(call.query.get("findTags", []))
        try:
            text = self._changes.parse(schema).formatted(style) if style else schema.text
            found = tags_in(schema.kind, schema.text) if wanted else {}
        except SchemaError as problem:
            raise refusals.invalid_schema(str(problem)) from None
        details = schema.details()
        if call.text("referenceFormat") == "qualified" and schema.references:
            name = SubjectName.of(schema.subject)
            details["references"] = [
                reference | {"subject": name.reference(reference["subject"])} for reference in details["references"]
            ]
        if wanted:
            details["schemaTags"] = [
                {"schemaEntity": {"entityPath": path, "entityType": what}, "tags": tags}
                for (what, path), tags in found.items()
                if "*" in wanted or wanted.intersection(tags)
            ]
        return {
            "subject": schema.subject,
            "version": schema.version,
            "id": schema.id,
            "guid": str(schema.guid),
            "schemaType": schema.kind,
            **details,
            "schema": text,
            "ts": schema.timestamp,
            "deleted": schema.deleted,
        }


class _PlainText(str):
    """A response that is the raw schema text, without a JSON wrapper."""


def _without(fields: JsonObject, *names: str) -> JsonObject:
    return {name: value for name, value in fields.items() if name not in names}


def _given(call: RestCall) -> GivenSchema:
    """Returns the schema of the body. Raises `RegistryRefusal` if it refers to subjects that the user may not see."""
    submitted = GivenSchema.of(call.body)
    for reference in submitted.references:
        call.access.require(Operation.DESCRIBE, reference.subject)
    return submitted


def is_quick(request: RestRequest) -> bool:
    """Returns True if the event loop may answer the request itself, without waiting for changes in progress."""
    if request.method != "GET" or request.body or not _PARSING.isdisjoint(parse_qs(request.query)):
        return False
    return any(route.quick and route.path.fullmatch(request.path) for route in _ROUTES if route.method == "GET")


def _route_of(method: str, path: str) -> tuple[RestRoute, dict[str, str]]:
    allowed = set()
    for route in _ROUTES:
        matched = route.path.fullmatch(path)
        if matched is not None and method in (route.method, "HEAD" if route.method == "GET" else ""):
            return route, matched.groupdict()
        if matched is not None:
            allowed.add(route.method)
    if allowed:
        raise RegistryRefusal(405, f"HTTP 405 Method Not Allowed: use {', '.join(sorted(allowed))}")
    raise RegistryRefusal(404, "HTTP 404 Not Found")


def _within_context(path: str, query: dict[str, list[str]]) -> tuple[str, dict[str, list[str]]]:
    """Rewrites a path such as `/contexts/.staging/subjects/orders` to `/subjects/:.staging:orders`."""
    _, _, named, *rest = path.rstrip("/").split("/")
    if not rest:
        return path, query
    prefix = SubjectName(context_named(unquote(named)), "").prefix
    at = rest.index("subjects") + 1 if "subjects" in rest else 1
    if rest[0] in ("config", "mode") and len(rest) == 1:
        return f"/{rest[0]}/{prefix}" if prefix else f"/{rest[0]}", query
    if len(rest) > at and (rest[0] in ("config", "mode") or "subjects" in rest):
        if not unquote(rest[at]).startswith(":"):
            rest[at] = prefix + rest[at]
    else:
        name = "subject" if rest[:2] == ["schemas", "ids"] else "subjectPrefix"
        value = query.get(name, [""])[0]
        query = query | {name: [value if value.startswith(":") else prefix + value]}
    return "/" + "/".join(rest), query


def _has_prefix(subject: str, prefix: str) -> bool:
    """Matches a subject against a prefix. A prefix without a context applies to the default context."""
    name = SubjectName.of(subject)
    if prefix.startswith(EVERY_CONTEXT):
        return name.name.startswith(prefix.removeprefix(EVERY_CONTEXT))
    return subject.startswith(prefix) and (prefix.startswith(":") or name.context == DEFAULT_CONTEXT)


def _body(text: str) -> JsonObject:
    try:
        body = json.loads(text, parse_float=exact_number) if text else {}
    except (ValueError, RecursionError) as problem:
        raise RegistryRefusal(400, f"the body is invalid JSON: {problem}") from None
    if not isinstance(body, dict):
        raise RegistryRefusal(400, "the body must be a JSON object")
    try:
        _check_values(body)
    except InvalidFieldError as problem:
        raise RegistryRefusal(400, str(problem)) from None
    return body


def _check_values(body: JsonObject) -> None:
    """Rejects keys and values that other readers of `_schemas` could not parse. Raises `InvalidFieldError`."""
    pending: list[tuple[str, Any]] = [("the body", body)]
    while pending:
        position, value = pending.pop()
        if isinstance(value, dict):
            for name, member in value.items():
                check_text(name, f"the key {name[:_QUOTED_CHARACTERS]!r} of {position}", max_bytes=None)
                pending.append((f"{position}.{name}"[:_POSITION_CHARACTERS], member))
        elif isinstance(value, list):
            pending += ((f"{position}[{at}]"[:_POSITION_CHARACTERS], item) for at, item in enumerate(value))
        elif isinstance(value, str):
            check_text(value, position, max_bytes=None)
        elif isinstance(value, float) and not math.isfinite(value):
            raise InvalidFieldError(f"{position} must be a finite number")


def _number(text: str) -> int:
    if not re.fullmatch(r"-?[0-9]{1,10}", text):
        raise RegistryRefusal(404, "HTTP 404 Not Found")
    return int(text)


def _version(text: str) -> int:
    """Parses a version number or `latest`. Raises `RegistryRefusal`."""
    if text.strip().lower() == "latest" or text.strip() == str(LATEST):
        return LATEST
    if not re.fullmatch(r"[0-9]{1,10}", text.strip()) or not 0 < int(text) < 1 << 31:
        raise refusals.invalid_version(unquote(text))
    return int(text)
