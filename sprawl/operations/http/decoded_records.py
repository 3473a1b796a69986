"""Creates the `RecordReader` of a request with its caller's masks and quotas, and converts records to JSON."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec import UNSET, structs

from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.client_facts import HTTP_CLIENT_ID
from sprawl.base.contract.fields import Omittable
from sprawl.base.contract.records import (
    Base64Bytes,
    DecodedPart,
    DecodedParts,
    FoundRecord,
    LeftOutRecord,
    ShownBytes,
    ShownHeader,
    ShownRecord,
)
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import Operation, Requester, topic
from sprawl.node.services import Services
from sprawl.operations.http.declarations import Caller
from sprawl.operations.records.record_schemas import RecordSchemas
from sprawl.records.reading.connect_payloads import RecordPayloads
from sprawl.records.reading.field_mask import MaskedRecord
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.quota import ReadQuota
from sprawl.records.reading.reader import RecordContents, RecordReader
from sprawl.records.reading.topic_mask import TopicMask, mask_for
from sprawl.records.schemas.compiled import Decoded
from sprawl.records.schemas.errors import NotFramed, SchemaError
from sprawl.records.schemas.exact_json import bytes_to_json, write_json
from sprawl.records.schemas.framing import RecordPart, SchemaName
from sprawl.records.schemas.registry import schema_path, subject_path
from sprawl.records.schemas.settings import RegistrySettings, registry_settings
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl.registry.service import OwnRegistry
from sprawl_protocol.records import Record

_SECONDS: Final = 10.0
"""Total time for registry lookups in one response. Records that remain undecoded report the timeout."""
_REGISTRY_SECONDS: Final = 3.0
"""Registry timeout. An unresponsive registry delays one response by this long, and is then skipped for a while."""
_DECODED_CHARACTERS: Final = 24 * 1024 * 1024
"""Limit on decoded text per response. Decoding repeats the field names, so the text is far larger than the records."""


class RequestReaders:
    def __init__(self, services: Services, runtime: Runtime) -> None:
        """Selects the configured schema registry, or the built-in one. Raises `ConfigError`."""
        self._services = services
        self._runtime = runtime
        url = services.settings.broker(services.image()).sprawl_schema_registry_url
        self._own = None if url else OwnRegistry(services.registry.service, services.identity.node_id)
        self.schemas = RecordSchemas(self._own or settings_of(url), runtime, _REGISTRY_SECONDS)

    def quota(self, caller: Caller, wait_limit: float) -> ReadQuota:
        """Returns the caller's read quota. `wait_limit` is the longest time to wait for it, in seconds."""
        quotas = self._services.quotas.client_quotas
        return ReadQuota(quotas, self._runtime.clock, caller.principal.name, HTTP_CLIENT_ID, wait_limit)

    def of(self, caller: Caller, name: str, quota: ReadQuota) -> RecordReader:
        has_schemas = self._own is None or self._own.has_schemas
        return RecordReader(
            name,
            self.schemas.compiled if has_schemas else None,
            mask=self._mask(caller, name),
            quota=quota,
            in_thread=partial(self._services.long_requests.in_thread, caller),
            schema_seconds=_SECONDS,
        )

    def hides_key(self, caller: Caller, name: str) -> bool:
        """Returns True if the caller may not see all of the keys in a topic."""
        mask = self._mask(caller, name)
        return mask is not None and mask.hides_keys

    def sees_all(self, caller: Caller, name: str) -> bool:
        """Returns True if the caller may read the topic, and all fields of its records."""
        mask = self._mask(caller, name)
        may_read = self._services.metadata.authorizer.authorize(caller, Operation.READ, topic(name), quiet=True)
        return may_read and (mask is None or not mask.hides_own_fields)

    def _mask(self, caller: Caller, name: str) -> TopicMask | None:
        return mask_for(name, self._services.metadata.masks_of(caller))

    async def admits(self, user: Requester, schema: str, place: TopicPart) -> bool:
        """Returns False if the user may not describe a schema of this cluster, which is named as in `encode`.

        Raises `ApiError`, `ClientError`, `RegistryError`."""
        if self._own is None:
            return True
        named = SchemaName.parse(schema).schema
        if isinstance(named, str):
            return await self._own.admits(user, subject_path(named))
        return await self._own.admits(user, schema_path(named, await self.schemas.compiled.scope(named, place)))


class DecodedTexts:
    """Decodes the records of one response to JSON text."""

    def __init__(self) -> None:
        self._room = _DECODED_CHARACTERS

    async def of(self, reader: RecordReader, records: Sequence[Record]) -> list[Omittable[DecodedParts]]:
        """Returns the content of each part that names a schema, or the reason why it is missing."""
        decoded = await reader.contents(records, self._texts)
        payloads = await reader.payloads(records, self._payload_texts)
        return [
            structs.replace(parts or DecodedParts(), **texts) if texts else parts
            for parts, texts in zip(decoded, payloads, strict=True)
        ]

    def _payload_texts(self, payloads: RecordPayloads) -> dict[str, str]:
        texts = {f"{part}_payload": write_json(payload) for part, payload in payloads.items()}
        self._room -= sum(map(len, texts.values()))
        return texts if self._room >= 0 else {}

    def _texts(self, contents: RecordContents) -> Omittable[DecodedParts]:
        parts = {
            part: self._text(content) if isinstance(content, Decoded) else DecodedPart(problem=str(content))
            for part, content in contents.items()
            if not isinstance(content, NotFramed)
        }
        return DecodedParts(parts.get(RecordPart.KEY, UNSET), parts.get(RecordPart.VALUE, UNSET)) if parts else UNSET

    def _text(self, content: Decoded) -> DecodedPart:
        if self._room > 0:
            json_text = write_json(content.value)
            self._room -= len(json_text)
            if self._room >= 0:
                return DecodedPart(json=json_text, schema=str(content.schema))
        limit = f"{_DECODED_CHARACTERS >> 20} MiB"
        return DecodedPart(problem=f"the decoded records of this response exceed {limit}: request fewer records")


def shown_record(record: Record) -> ShownRecord:
    headers = [ShownHeader(name, _shown(value)) for name, value in record.headers]
    return ShownRecord(record.offset, record.timestamp, _shown(record.key), _shown(record.value), headers)


def _shown(data: bytes | bytearray | memoryview | None) -> ShownBytes:
    shown = bytes_to_json(data)
    return Base64Bytes(**shown) if isinstance(shown, dict) else shown


def found_record(partition: int, record: Record, decoded: Omittable[DecodedParts]) -> FoundRecord:
    masked = isinstance(record, MaskedRecord) or UNSET
    return FoundRecord(**structs.asdict(shown_record(record)), partition=partition, decoded=decoded, masked=masked)


def left_out_record(partition: int, record: LeftOut) -> LeftOutRecord:
    return LeftOutRecord(partition, record.offset, record.cause, record.problem)


def settings_of(url: str) -> RegistrySettings:
    """Parses `sprawl.schema.registry.url`. Raises `ConfigError`."""
    try:
        settings = registry_settings({"schema.registry.url": url})
    except SchemaError as problem:
        raise ConfigError("sprawl.schema.registry.url", "(hidden)", f"{problem}.") from None
    if settings is None:
        raise ConfigError("sprawl.schema.registry.url", "(hidden)", "It contains no address.")
    return settings
