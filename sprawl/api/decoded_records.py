"""Decodes records with a schema registry to JSON text, and hides fields that a caller may not see."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar

from sprawl.api.declarations import Caller
from sprawl.config.definitions import ConfigError
from sprawl.config.http_settings import MaskedField
from sprawl.node.services import Services
from sprawl.operations.dead_letters import schema_topic
from sprawl.operations.record_schemas import RecordSchemas
from sprawl.operations.topic_mask import OriginNeeded, TopicMask
from sprawl.registry.service import OwnRegistry
from sprawl.runtime import Runtime
from sprawl.schemas.errors import SchemaError
from sprawl.schemas.exact_json import write_json
from sprawl.schemas.framing import SchemaName
from sprawl.schemas.record_matching import LoadedCodecs, SchemaNeeded
from sprawl.schemas.registry import schema_path, subject_path
from sprawl.schemas.settings import RegistrySettings, registry_settings
from sprawl.security.access import Operation, Requester, topic
from sprawl_protocol.records import Record

T = TypeVar("T")
_SECONDS: Final = 1.0
"""Time for all records of an answer. Those that are left are shown as they are."""
_REGISTRY_SECONDS: Final = 0.5
"""Less than the time for an answer. Otherwise a silent registry would never count as silent, and delay each answer."""


class RecordDecoder:
    def __init__(self, registry: str | OwnRegistry, runtime: Runtime) -> None:
        """`registry`: the URL of another registry, or the cluster's own. Raises `ConfigError`."""
        self._own = None if isinstance(registry, str) else registry
        address = _settings(registry) if isinstance(registry, str) else registry
        self.schemas = RecordSchemas(address, runtime, _REGISTRY_SECONDS)

    async def admits(self, user: Requester, schema: str, subject: str) -> bool:
        """Returns False if the user may not describe a schema of this cluster, which is named as in `encode`.

        `subject`: see `SchemaRegistry.by_id`. Raises `ApiError`, `ClientError`."""
        named = SchemaName.parse(schema).schema
        target = subject_path(named) if isinstance(named, str) else schema_path(named, subject)
        return self._own is None or await self._own.admits(user, target)

    async def decode(self, topic: str, records: Sequence[Record]) -> list[dict[str, Any]]:
        """Returns what there is to say about each record; empty for one without a schema."""
        found: list[dict[str, Any]] = [{} for _ in records]
        if self._own is not None and not self._own.has_schemas:
            return found
        with suppress(TimeoutError):
            async with asyncio.timeout(_SECONDS):
                for record, parts in zip(records, found, strict=True):
                    for part, content in (await self.schemas.contents(topic, record)).items():
                        decoded = {"json": write_json(content.json), "schema": content.schema}
                        parts[str(part)] = decoded if content.schema else {"problem": content.problem}
        return found


def _settings(url: str) -> RegistrySettings:
    try:
        settings = registry_settings({"schema.registry.url": url})
    except SchemaError as problem:
        raise ConfigError("sprawl.schema.registry.url", "(hidden)", f"{problem}.") from None
    if settings is None:
        raise ConfigError("sprawl.schema.registry.url", "(hidden)", "It names no address.")
    return settings


class RecordMasks:
    def __init__(self, services: Services, decoder: RecordDecoder, runtime: Runtime) -> None:
        self._services = services
        self._decoder = decoder
        self._runtime = runtime

    def of(self, caller: Caller, name: str) -> TopicMask | None:
        """Returns None if no field of any topic is masked."""
        rules = self._rules()
        return TopicMask(name, rules, partial(self._may_alter, caller)) if rules else None

    def hides_key(self, caller: Caller, name: str) -> bool:
        """Returns True if the caller may not see all of the keys in a topic."""
        hidden = any(rule.part == "key" and rule.is_in(name) for rule in self._rules())
        return hidden and not self._may_alter(caller, name)

    def _rules(self) -> list[MaskedField]:
        entries = self._services.settings.broker(self._services.image()).sprawl_masked_fields
        return list(map(MaskedField.parse, entries))

    def _may_alter(self, caller: Caller, name: str) -> bool:
        return self._services.metadata.authorizer.authorize(caller, Operation.ALTER, topic(name), quiet=True)

    async def masked(self, caller: Caller, name: str, records: Sequence[Record]) -> Sequence[Record]:
        mask = self.of(caller, name)
        if mask is None:
            return records
        codecs = LoadedCodecs(partial(schema_topic, name))
        return await self.repeated(codecs, lambda: [mask.masked(record, codecs) for record in records])

    async def repeated(self, codecs: LoadedCodecs, work: Callable[[], T], *, short: bool = False) -> T:
        """Does the work with records again until it has the codecs and the rights that it needs. A thread does it
        unless it is short."""
        while True:
            try:
                return work() if short else await self._runtime.in_thread(work)
            except SchemaNeeded as needed:
                codec = await self._decoder.schemas.codec(needed.schema, needed.subject)
                codecs.by_subject[needed.subject, needed.schema] = codec
            except OriginNeeded as needed:
                needed.mask.judge(needed.origins)
