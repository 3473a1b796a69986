"""Asks a registry whether a schema belongs to the subject that a topic expects.

Results are not cached, because a producer may register its schema just after being rejected.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Any

from sprawl.base.config.validation import SubjectStrategy
from sprawl.features.validation.inspection import SchemaUse, SchemaVerdict
from sprawl.records.schemas.compiled import CompiledSchemas, SchemaCodec
from sprawl.records.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.records.schemas.framing import SchemaId
from sprawl.records.schemas.registry import SECONDS, RegistryAddress, is_retriable
from sprawl.records.schemas.topic_subjects import TopicPart, TopicSubjects


class SubjectLookup:
    def __init__(self, addresses: Sequence[RegistryAddress], schemas: CompiledSchemas) -> None:
        """Takes the addresses of the registry from which `schemas` reads."""
        self._addresses = addresses
        self._schemas = schemas
        self._subjects = TopicSubjects(self._find)

    async def verdict_on(self, use: SchemaUse) -> SchemaVerdict:
        """Decides whether a schema may be used. Raises `RegistryError` if the registry is unavailable."""
        try:
            if use.schema is None:
                return await self._on_plain_json(use.place)
            return await self._on_id(use, use.schema)
        except UnknownSchema as problem:
            return SchemaVerdict(use.subject(), str(problem))
        except RegistryError:
            raise
        except SchemaError as problem:
            return SchemaVerdict(use.subject(), f"its schema cannot be used: {problem}")

    async def _on_plain_json(self, place: TopicPart) -> SchemaVerdict:
        subject, newest = await self._schemas.latest(place, at_present=True)
        if newest.kind != "JSON":
            return SchemaVerdict(subject, f"it has no schema ID, which is required for {newest.kind} subjects")
        return SchemaVerdict(subject, codec=await self._schemas.codec(await self._schemas.newest(subject), subject))

    async def _on_id(self, use: SchemaUse, schema: SchemaId) -> SchemaVerdict:
        """Checks a schema ID. A subject association overrides every naming strategy, as it does in serializers."""
        by_topic = use.rule.strategy is SubjectStrategy.TOPIC
        own = await (self._subjects.own(use.place) if by_topic else self._subjects.associated(use.place))
        expected = own[0] if by_topic else use.subject()
        subjects = await self._subjects.having(schema, use.place)
        if not subjects:
            return SchemaVerdict(expected, f"the registry has no schema {schema}, or it is deleted")
        if (subject := await self._subjects.first_among(own, subjects)) is not None:
            codec = await self._schemas.codec(schema, subject) if use.rule.checks_content else None
            return SchemaVerdict(subject, codec=codec)
        if by_topic:
            return SchemaVerdict(expected, f"schema {schema} belongs to another subject")
        return await self._on_record_names(use, await self._schemas.codec(schema, subjects[0]), subjects)

    async def _on_record_names(self, use: SchemaUse, codec: SchemaCodec, subjects: Sequence[str]) -> SchemaVerdict:
        names = codec.record_names()
        if not names:
            return SchemaVerdict(use.subject(), f"schema {use.schema} has no record name or title")
        fitting = [name for name in names if await self._subjects.first_among([use.subject(name)], subjects)]
        if not fitting:
            return SchemaVerdict(use.subject(names[0]), f"schema {use.schema} belongs to another subject")
        messages = None if fitting == names else frozenset(fitting)
        checks_content = use.rule.checks_content or messages is not None
        return SchemaVerdict(use.subject(fitting[0]), codec=codec if checks_content else None, messages=messages)

    async def _find(self, path: str, *, is_optional: bool = False, at_present: bool = False) -> Any:
        """Implements `FindInRegistry` without a cache."""
        problems = []
        for address in self._addresses:
            try:
                async with asyncio.timeout(SECONDS):
                    answer = await address.get(path)
                if answer.status == 200:
                    return json.loads(answer.body)
                if answer.status == 404 or (is_optional and not is_retriable(answer.status)):
                    return None
                reason = f"HTTP status {answer.status}"
            except (OSError, ValueError) as problem:
                reason = str(problem) or "no response in time"
            problems.append(f"schema registry {address.name}: {reason}")
        raise RegistryError("; ".join(problems))
