"""Lists the HTTP routes and Kafka APIs from their declarations, each with a JSON Schema of its request."""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Final, Protocol
from urllib.parse import quote

from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.config.definitions import ConfigType, Definition, text_of
from sprawl.base.config.groups import GROUP_DEFINITIONS
from sprawl.base.config.telemetry import CLIENT_METRICS_DEFINITIONS
from sprawl.base.config.topics import TOPIC_DEFINITIONS
from sprawl.broker.handlers.api import Callers
from sprawl.broker.handlers.served_by import CoordinatorsOfShares
from sprawl.cluster.metadata.link_settings import LINK_DEFINITIONS
from sprawl.node.services import APIS
from sprawl.registry import rest
from sprawl_protocol import messages
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import asked_version, frame_request
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.invalid_fields import INTEGER_RANGES
from sprawl_protocol.message import FieldType, Request, Struct
from sprawl_protocol.text import MAX_TEXT_BYTES
from tools.odd_values.clients import BASIC_LOGIN, UncheckedClient
from tools.odd_values.variants import Schema


class ReplyKind(Enum):
    ACCEPTED = auto()
    REJECTED = auto()
    """The client is at fault, or the feature is disabled."""
    UNAVAILABLE = auto()
    TIMED_OUT = auto()
    SERVER_ERROR = auto()
    CONNECTION_CLOSED = auto()


@dataclass(frozen=True, slots=True)
class EndpointReply:
    kind: ReplyKind
    status: str
    """The HTTP status, or the names of Kafka's error codes."""
    body: Any = None

    def __str__(self) -> str:
        return f"{self.status} {self.body!r:.400}"


class RequestEndpoint(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def schema(self) -> Schema: ...

    async def send(self, client: UncheckedClient, request: Any) -> EndpointReply:
        """Raises `ConnectionError`."""


def all_endpoints(openapi: Mapping[str, Any]) -> Iterator[RequestEndpoint]:
    yield from _kafka_endpoints()
    yield from _api_endpoints(openapi)
    yield from _registry_endpoints()
    yield from _other_http_endpoints()
    yield from _settings_endpoints()


def _object(properties: Mapping[str, Schema], *, optional: bool = False) -> Schema:
    return {"type": "object", "properties": properties, "required": [] if optional else list(properties)}


def _schema_of(example: Any, *optional: str) -> Schema:
    """Returns the schema of which `example` is the default value. A tuple stands for JSON embedded in a string."""
    if isinstance(example, tuple):
        return {"type": "string", "contentSchema": _schema_of(example[0])}
    if isinstance(example, dict):
        properties = {name: _schema_of(value) for name, value in example.items()}
        return {**_object(properties), "required": [name for name in example if name not in optional]}
    if isinstance(example, list):
        return {"type": "array", "items": _schema_of(example[0])}
    return {
        "type": {str: "string", int: "integer", float: "number", bool: "boolean"}[type(example)],
        "default": example,
    }


# -- HTTP -------------------------------------------------------------------------------------------------------------

_HTTP_FAILURES: Final = {500: ReplyKind.SERVER_ERROR, 503: ReplyKind.UNAVAILABLE, 504: ReplyKind.TIMED_OUT}


@dataclass(frozen=True, slots=True)
class HttpEndpoint:
    """Its request has the parts `path`, `query`, `headers`, and a `body` in JSON or a URL-encoded `form`."""

    name: str
    method: str
    path: str
    schema: Schema

    async def send(self, client: UncheckedClient, request: Any) -> EndpointReply:
        path = self.path.format(**{name: _url_text(value) for name, value in request.get("path", {}).items()})
        target = f"{path}?{_url_fields(request['query'])}" if request.get("query") else path
        body = json.dumps(request["body"]) if "body" in request else _url_fields(request.get("form", {}))
        status, content = await client.http(self.method, target, request.get("headers", {}), body.encode())
        parsed: Any = content
        with suppress(ValueError):
            parsed = json.loads(content)
        kind = ReplyKind.ACCEPTED if status < 400 else _HTTP_FAILURES.get(status, ReplyKind.REJECTED)
        return EndpointReply(kind, str(status), parsed)


def _url_text(value: object) -> str:
    return quote(json.dumps(value) if isinstance(value, bool) else str(value), safe="", errors="surrogateescape")


def _url_fields(fields: Mapping[str, object]) -> str:
    return "&".join(f"{name}={_url_text(value)}" for name, value in fields.items())


def _api_endpoints(openapi: Mapping[str, Any]) -> Iterator[HttpEndpoint]:
    for path, operations in openapi["paths"].items():
        for method, operation in operations.items():
            parts = {
                place: _object(
                    {
                        field["name"]: field["schema"]
                        for field in operation.get("parameters", ())
                        if field["in"] == place
                    },
                    optional=place == "query",
                )
                for place in ("path", "query")
            }
            if "requestBody" in operation:
                parts["body"] = operation["requestBody"]["content"]["application/json"]["schema"]
            yield HttpEndpoint(operation["operationId"], method.upper(), path, _object(parts))


_RULES: Final = {"domainRules": [{"name": "rule", "type": "CEL", "mode": "WRITE", "expr": "true", "tags": ["PII"]}]}
_METADATA: Final = {"properties": {"owner": "billing"}, "tags": {"Order.id": ["PII"]}, "sensitive": ["owner"]}
_TAGS: Final = [{"schemaEntity": {"entityPath": "Order.id", "entityType": "sr_field"}, "tags": ["PII"]}]
AVRO_SCHEMA: Final = {
    "type": "record",
    "name": "Order",
    "doc": "An order.",
    "fields": [{"name": "id", "type": "long", "default": 1}],
}
_SCHEMA_BODY: Final = {"schema": (AVRO_SCHEMA,), "schemaType": "AVRO"}
_REGISTRATION: Final = {
    "id": 100,
    "version": 1,
    "references": [{"name": "Base", "subject": "orders-value", "version": 1}],
    "metadata": _METADATA,
    "ruleSet": _RULES,
    "schemaTagsToAdd": _TAGS,
}
_REGISTRY_BODIES: Final[Mapping[str, Schema]] = {
    "register": _schema_of(_SCHEMA_BODY | _REGISTRATION, *_REGISTRATION),
    "look_up": _schema_of(_SCHEMA_BODY),
    "test_all": _schema_of(_SCHEMA_BODY),
    "test_one": _schema_of(_SCHEMA_BODY),
    "change_tags": _schema_of({"tagsToAdd": _TAGS, "newVersion": 2, "rulesToMerge": _RULES, "rulesToRemove": ["rule"]}),
    "set_config": _schema_of(
        {"compatibility": "FULL", "alias": "orders-value", "compatibilityGroup": "owner", "defaultMetadata": _METADATA},
        "alias",
        "defaultMetadata",
    ),
    "set_mode": _schema_of({"mode": "READWRITE"}),
    "change_associations": _schema_of({}),
    "root": _schema_of({}),
}
"""The registry follows Confluent's API and declares no bodies, so they are listed here by the names of its methods."""
_PATH_PARAMETER: Final = re.compile(r"\(\?P<(\w+)>[^)]*\)")
_QUERY_PARAMETER: Final = re.compile(r'\.(?:text|flag|get)\("(\w+)"')
_CALLED_METHOD: Final = re.compile(r"\b(?:self|call)\.(\w+)\(")


def _registry_endpoints() -> Iterator[HttpEndpoint]:
    for route in rest._ROUTES:
        path = _PATH_PARAMETER.sub(r"{\1}", route.path.pattern).removesuffix("/?")
        parts = {
            "path": _object({name: {"type": "string"} for name in route.path.groupindex}),
            "query": _object({name: {"type": "string"} for name in sorted(_query_parameters(route.do))}, optional=True),
        }
        if route.method in ("POST", "PUT"):
            parts["body"] = _REGISTRY_BODIES[route.do.__name__]
        yield HttpEndpoint(f"{route.method} {path}", route.method, f"/v1/schema-registry{path}", _object(parts))


def _query_parameters(method: object) -> set[str]:
    """Returns the parameters that a method of the registry reads, directly or through other methods."""
    if not inspect.isfunction(method):
        return set()
    source = inspect.getsource(method)
    names = set(_QUERY_PARAMETER.findall(re.sub(r"(?<!query)\.get\(", "", source)))
    for called in set(_CALLED_METHOD.findall(source)):
        names |= _query_parameters(getattr(rest.RegistryApi, called, None) or getattr(rest.RestCall, called, None))
    return names


_HEADERS: Final = {
    "Host": "n1",
    "Authorization": BASIC_LOGIN,
    "Content-Type": "application/json",
    "Content-Encoding": "identity",
    "Accept": "application/json",
    "Origin": "http://n1",
    "Cookie": "sprawl-c2ltdWxhdGVkLWNsdXN0ZQ=e30.e30",
    "X-Forwarded-For": "10.1.1.1",
    "X-Forwarded-Host": "n1",
    "X-Forwarded-Proto": "http",
}


def _other_http_endpoints() -> Iterator[HttpEndpoint]:
    """Yields the requests that no declaration describes: headers, the Iceberg catalog and static pages."""
    headers = _schema_of(_HEADERS, *_HEADERS)
    yield HttpEndpoint(
        "API headers", "POST", "/v1/features", _object({"headers": headers, "body": _schema_of({"plan": True})})
    )
    yield HttpEndpoint("login headers", "GET", "/v1/session/openid", _object({"headers": headers}))
    yield HttpEndpoint(
        "registry headers", "PUT", "/mode", _object({"headers": headers, "body": _REGISTRY_BODIES["set_mode"]})
    )
    yield HttpEndpoint("page", "GET", "/{page}", _object({"headers": headers, "path": _schema_of({"page": "readyz"})}))
    yield HttpEndpoint("metrics", "GET", "/metrics", _object({}))
    table = {"path": {"namespace": "topics", "topic": "orders"}, "query": {"snapshots": "refs"}}
    yield HttpEndpoint("Iceberg table", "GET", "/iceberg/v1/namespaces/{namespace}/tables/{topic}", _schema_of(table))
    login = {"form": {"client_id": "admin", "client_secret": "invented-password"}}
    yield HttpEndpoint("Iceberg login", "POST", "/iceberg/v1/oauth/tokens", _schema_of(login))


# -- Kafka ------------------------------------------------------------------------------------------------------------

_KAFKA_FAILURES: Final = {
    ErrorCode.UNKNOWN_SERVER_ERROR: ReplyKind.SERVER_ERROR,
    ErrorCode.KAFKA_STORAGE_ERROR: ReplyKind.SERVER_ERROR,
    ErrorCode.REQUEST_TIMED_OUT: ReplyKind.TIMED_OUT,
    ErrorCode.NOT_CONTROLLER: ReplyKind.UNAVAILABLE,
    ErrorCode.NOT_COORDINATOR: ReplyKind.UNAVAILABLE,
    ErrorCode.COORDINATOR_NOT_AVAILABLE: ReplyKind.UNAVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: ReplyKind.UNAVAILABLE,
}
_TYPES: Final = {"float64": "number", "records": "bytes"}
_LONGEST_COMPACT_LENGTH: Final = b"\x80\x80\x02"
_TOO_LONG_COMPACT_LENGTH: Final = b"\x81\x80\x02"


class _RawString(str):
    """Makes Sprawl's builders write invalid UTF-8. `KafkaEndpoint` completes a string that they would reject."""

    def encode(self, encoding: str = "utf-8", errors: str = "strict") -> bytes:
        return str.encode(self, encoding, "surrogateescape")[:MAX_TEXT_BYTES]


@dataclass(frozen=True, slots=True)
class KafkaEndpoint:
    """Its request has the fields of the message, and the header's `client_id`."""

    message: type[Request]
    version: int

    @property
    def name(self) -> str:
        name = self.message.__name__.removesuffix("Request")
        return name if self.version == self.message.MAX_VERSION else f"{name} v{self.version}"

    @property
    def schema(self) -> Schema:
        body = _struct_schema(self.message, self.version)
        client_id = {"type": "string", "format": "kafka", "default": "odd-values"}
        return {**body, "properties": {**body["properties"], "client_id": client_id}}

    async def send(self, client: UncheckedClient, request: Any) -> EndpointReply:
        if APIS[self.message.API_KEY].callers is not Callers.UNAUTHENTICATED:
            reply = await self._send(client, request)
            is_misdirected = reply.status == "NOT_COORDINATOR" and self._is_between_brokers
            return await self._send(client.other_broker, request) if is_misdirected else reply
        client = client.without_login()
        try:
            if self.message is messages.SaslAuthenticateRequest:
                await KafkaEndpoint(messages.SaslHandshakeRequest, 1)._send(client, {"mechanism": "PLAIN"})
            return await self._send(client, request)
        finally:
            client.close()

    @property
    def _is_between_brokers(self) -> bool:
        """True for requests that only brokers usually send. They find the coordinator themselves."""
        is_share_state = isinstance(APIS[self.message.API_KEY].served_by, CoordinatorsOfShares)
        return is_share_state or (self.message is messages.AddPartitionsToTxnRequest and self.version >= 4)

    async def _send(self, client: UncheckedClient, request: Any) -> EndpointReply:
        too_long: list[bytes] = []
        message = _struct_of(self.message, request, too_long)
        frame = b"".join(frame_request(1, _RawString(request.get("client_id", "odd-values")), message, self.version))[
            4:
        ]
        for text in too_long:
            frame = frame.replace(_LONGEST_COMPACT_LENGTH + text[:-1], _TOO_LONG_COMPACT_LENGTH + text)
        response = asked_version(self.message, self.version).response(
            await client.kafka(len(frame).to_bytes(4) + frame)
        )
        codes = sorted(set(_error_codes(response)))
        kinds = (_KAFKA_FAILURES[code] for code in codes if code in _KAFKA_FAILURES)
        kind = next(kinds, ReplyKind.REJECTED if codes else ReplyKind.ACCEPTED)
        return EndpointReply(kind, ", ".join(code.name for code in codes) or "NONE", response)


def _kafka_endpoints() -> Iterator[KafkaEndpoint]:
    """Yields the newest version of every API for clients, and older versions that have fields of their own."""
    for key, api in sorted(APIS.items()):
        if api.callers is Callers.NODES:
            continue
        message = messages.REQUESTS[key]
        covered: set[str] = set()
        for version in range(message.MAX_VERSION, message.MIN_VERSION - 1, -1):
            fields = set(_field_names(message, version))
            if version == message.MAX_VERSION or not fields <= covered:
                yield KafkaEndpoint(message, version)
            covered |= fields


def _field_names(struct: type[Struct], version: int) -> Iterator[str]:
    for field in struct.FIELDS:
        if version in field.versions:
            yield field.name
            if inner := (field.type.element or field.type).struct:
                yield from (f"{field.name}.{name}" for name in _field_names(inner, version))


def _struct_schema(struct: type[Struct], version: int) -> Schema:
    properties, required = {}, []
    for field in struct.FIELDS:
        if version not in field.versions:
            continue
        schema = dict(_field_schema(field.type, version))
        if isinstance(field.default, (bool, int, str)):
            schema["default"] = field.default
        if version in field.nullable:
            schema["type"] = [schema["type"], "null"]
        elif version not in field.tagged:
            required.append(field.name)
        properties[field.name] = schema
    return {"type": "object", "properties": properties, "required": required}


def _field_schema(field_type: FieldType, version: int) -> Schema:
    if field_type.struct is not None:
        return _struct_schema(field_type.struct, version)
    if field_type.element is not None:
        return {"type": "array", "items": _field_schema(field_type.element, version)}
    if limits := INTEGER_RANGES.get(field_type.name):
        return {"type": "integer", "format": "kafka", "minimum": limits.start, "maximum": limits.stop - 1}
    return {"type": _TYPES.get(field_type.name, field_type.name), "format": "kafka"}


def _struct_of(struct: Any, fields: Mapping[str, Any], too_long: list[bytes]) -> Any:
    declared = {field.name: field.type for field in struct.FIELDS if field.name in fields}
    return struct(**{name: _field_of(field_type, fields[name], too_long) for name, field_type in declared.items()})


def _field_of(field_type: FieldType, value: Any, too_long: list[bytes]) -> Any:
    if value is None:
        return None
    if field_type.struct is not None:
        return _struct_of(field_type.struct, value, too_long)
    if field_type.element is not None:
        return [_field_of(field_type.element, element, too_long) for element in value]
    if isinstance(value, str) and len(value) > MAX_TEXT_BYTES:
        too_long.append(value.encode())
    return _RawString(value) if isinstance(value, str) else value


def _error_codes(value: Any) -> Iterator[ErrorCode]:
    if isinstance(value, list):
        for element in value:
            yield from _error_codes(element)
    for field in getattr(value, "FIELDS", ()):
        member = getattr(value, field.name)
        if field.name.endswith("error_code") and member:
            yield ErrorCode(member)
        elif (field.type.element or field.type).struct is not None:
            yield from _error_codes(member)


# -- settings ---------------------------------------------------------------------------------------------------------

_SETTING_TYPES: Final = {
    ConfigType.INT: {"type": "integer", "minimum": -(2**31), "maximum": 2**31 - 1, "format": "kafka"},
    ConfigType.SHORT: {"type": "integer", "minimum": -(2**15), "maximum": 2**15 - 1, "format": "kafka"},
    ConfigType.LONG: {"type": "integer", "format": "kafka"},
    ConfigType.DOUBLE: {"type": "number"},
}


@dataclass(frozen=True, slots=True)
class SettingsEndpoint:
    """Treats each setting as a field of its own type, although it travels as text."""

    name: str
    definitions: Mapping[str, Definition]
    resource_type: int | None
    """Kafka's number for the type of the resource. None stands for a link, whose settings change through HTTP."""
    validate_only: bool = False

    @property
    def schema(self) -> Schema:
        settings = {
            name: _SETTING_TYPES.get(definition.type) or {"type": "string", "default": text_of(definition.default)}
            for name, definition in self.definitions.items()
            if definition.type is not ConfigType.BOOLEAN and definition.acts
        }
        return _object({"resource_name": {"type": "string"}, "values": _object(settings, optional=True)})

    async def send(self, client: UncheckedClient, request: Any) -> EndpointReply:
        texts = {name: str(value) for name, value in request["values"].items()}
        if self.resource_type is None:
            alter_link = HttpEndpoint(self.name, "PATCH", "/v1/links/{link}", {})
            return await alter_link.send(
                client, {"path": {"link": request["resource_name"]}, "body": {"settings": texts}}
            )
        configs = [{"name": name, "value": text} for name, text in texts.items()]
        resource = {"resource_type": self.resource_type, "resource_name": request["resource_name"], "configs": configs}
        alter_configs = KafkaEndpoint(messages.REQUESTS[ApiKey.INCREMENTAL_ALTER_CONFIGS], 0)
        return await alter_configs.send(client, {"resources": [resource], "validate_only": self.validate_only})


def _settings_endpoints() -> Iterator[SettingsEndpoint]:
    yield SettingsEndpoint("topic settings", TOPIC_DEFINITIONS, 2)
    yield SettingsEndpoint("client metrics settings", CLIENT_METRICS_DEFINITIONS, 16)
    yield SettingsEndpoint("group settings", GROUP_DEFINITIONS, 32)
    yield SettingsEndpoint("link settings", LINK_DEFINITIONS, None)
    dynamic = {name: definition for name, definition in BROKER_DEFINITIONS.items() if definition.dynamic}
    # Valid values, such as max.connections=0, would rightly lock the test out.
    yield SettingsEndpoint("broker settings", dynamic, 4, validate_only=True)
