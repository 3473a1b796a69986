"""Asks a registry whether a schema belongs to the subject that a topic expects.

Keeps no answers, because a producer may register its schema a moment after it was refused.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote
from uuid import UUID

import h11

from sprawl.config.validation import SubjectStrategy
from sprawl.reading.subjects import subject_of
from sprawl.schemas.compiled import CompiledSchemas, SchemaCodec
from sprawl.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.schemas.framing import SchemaId
from sprawl.schemas.registry import SECONDS, RegistryAddress, subjects_in, versions_path
from sprawl.validation.inspection import SchemaUse, SchemaVerdict

_CONTEXT: Final = re.compile(r"^:\.[^:]*:")
_LARGEST_ID: Final = 2**31 - 1


class SubjectLookup:
    def __init__(self, addresses: Sequence[RegistryAddress], schemas: CompiledSchemas) -> None:
        """`addresses` lead to the registry from which `schemas` reads."""
        self._addresses = addresses
        self._schemas = schemas

    async def verdict_on(self, use: SchemaUse) -> SchemaVerdict:
        """Raises `RegistryError` if the registry cannot tell now."""
        try:
            if use.schema is None:
                return await self._on_plain_json(use.subject())
            return await self._on_id(use, use.schema)
        except UnknownSchema as problem:
            return SchemaVerdict(use.subject(), str(problem))
        except RegistryError:
            raise
        except SchemaError as problem:
            return SchemaVerdict(use.subject(), f"its schema cannot be used: {problem}")

    async def _on_plain_json(self, subject: str) -> SchemaVerdict:
        newest = await self._schemas.newest(subject, at_present=True)
        source, _ = await self._schemas.source(newest, subject)
        if source.kind != "JSON":
            return SchemaVerdict(subject, f"it has no schema id, which a subject in {source.kind} needs")
        return SchemaVerdict(subject, codec=await self._schemas.codec(newest, subject))

    async def _on_id(self, use: SchemaUse, schema: SchemaId) -> SchemaVerdict:
        usual_subject = subject_of(use.topic, use.rule.part)
        subjects = await self._subjects_of(schema, usual_subject)
        if not subjects:
            return SchemaVerdict(use.subject(), f"the registry has no schema {schema}, or it is deleted")
        codec: SchemaCodec | None = None
        if use.rule.checks_content or use.rule.strategy is not SubjectStrategy.TOPIC:
            codec = await self._schemas.codec(schema, usual_subject)
        names = [""] if codec is None or use.rule.strategy is SubjectStrategy.TOPIC else codec.record_names()
        if not names:
            return SchemaVerdict(use.subject(), f"schema {schema} has no record name or title")
        fitting = [name for name in names if await self._is_among(use.subject(name), subjects)]
        if not fitting:
            return SchemaVerdict(use.subject(names[0]), f"schema {schema} belongs to another subject")
        messages = None if fitting == names else frozenset(fitting)
        looks_inside = use.rule.checks_content or messages is not None
        return SchemaVerdict(use.subject(fitting[0]), codec=codec if looks_inside else None, messages=messages)

    async def _subjects_of(self, schema: SchemaId, usual_subject: str) -> set[str]:
        """Returns names without their contexts. `usual_subject` tells the registry in which context an id counts."""
        if isinstance(schema, UUID):
            ids = await self._list(f"/schemas/guids/{schema}/ids")
            places = [(place["id"], "" if place["context"] == "." else f":{place['context']}:") for place in ids]
        elif schema > _LARGEST_ID:
            return set()
        else:
            places = [(schema, usual_subject)]
        subjects: set[str] = set()
        for number, scope in places:
            names = subjects_in(await self._list(versions_path(number, scope)))
            subjects.update(_CONTEXT.sub("", name) for name in names)
        return subjects

    async def _is_among(self, subject: str, subjects: set[str]) -> bool:
        """A subject may be an alias of another one."""
        if subject in subjects:
            return True
        config = await self._get(f"/config/{quote(subject, safe='')}")
        return isinstance(config, dict) and _CONTEXT.sub("", str(config.get("alias") or subject)) in subjects

    async def _list(self, target: str) -> list[Any]:
        items = await self._get(target) or []
        if not isinstance(items, list):
            raise RegistryError(f"the schema registry answers {target} with no list; is its address right?")
        return items

    async def _get(self, target: str) -> Any:
        """Returns None for what the registry does not have. Raises `RegistryError`."""
        problems = []
        for address in self._addresses:
            try:
                async with asyncio.timeout(SECONDS):
                    answer = await address.get(target)
                if answer.status in (200, 404):
                    return json.loads(answer.body) if answer.status == 200 else None
                reason = f"HTTP status {answer.status}"
            except (OSError, TimeoutError, h11.ProtocolError, ValueError) as problem:
                reason = str(problem) or "no answer in time"
            problems.append(f"schema registry {address.name}: {reason}")
        raise RegistryError("; ".join(problems))
