"""Resolves the subjects of a topic's keys or values, for validation and for all readers.

A serializer uses the subject that the registry *associates* with the topic, or else derives one from its subject name
strategy. A record contains only the ID or GUID of its schema, and an ID is only unique within its subject's context.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from enum import StrEnum
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import quote
from uuid import UUID

from sprawl.base.config.validation import SubjectStrategy
from sprawl.records.schemas.errors import RegistryError
from sprawl.records.schemas.framing import SchemaId
from sprawl.records.schemas.registry import subjects_in, versions_path

_CONTEXT: Final = re.compile(r"^:\.[^:]*:")
_LARGEST_ID: Final = 2**31 - 1


class TopicPart(NamedTuple):
    """The keys or the values of a topic."""

    topic: str
    part: str

    def subject(self, strategy: SubjectStrategy = SubjectStrategy.TOPIC, record_name: str = "") -> str:
        """Returns the subject name according to a strategy. `TopicSubjects` decides whether it applies."""
        match strategy:
            case SubjectStrategy.TOPIC:
                return f"{self.topic}-{self.part}"
            case SubjectStrategy.RECORD:
                return record_name
            case SubjectStrategy.TOPIC_RECORD:
                return f"{self.topic}-{record_name}"


class SchemaRelation(StrEnum):
    """What the subjects of a schema show about its use in a topic's keys or values."""

    OWN = "own"
    UNCLEAR = "unclear"
    """A subject is a record name, follows no strategy, or is that of a topic from which this one may be copied."""
    FOREIGN = "foreign"
    """All subjects belong to other topics, or to the other part of this topic's records."""


class FindInRegistry(Protocol):
    async def __call__(self, path: str, *, is_optional: bool = False, at_present: bool = False) -> Any:
        """Returns the JSON response; None if the registry has none, or rejects an optional request.

        Raises `RegistryError`.
        """


class TopicSubjects:
    """Looks up a topic's subjects. All methods raise `RegistryError`."""

    def __init__(self, find: FindInRegistry) -> None:
        self._find = find

    async def associated(self, place: TopicPart, *, at_present: bool = False) -> list[str]:
        """Looks up the topic's associations in all clusters, because a migrated registry still refers to the former
        one."""
        path = f"/associations/resources/-/{quote(place.topic, safe='')}"
        query = f"resourceType=topic&associationType={place.part}"
        associations = await self._find(f"{path}?{query}", is_optional=True, at_present=at_present)
        if not isinstance(associations, list):
            return []
        return sorted({str(item["subject"]) for item in associations if isinstance(item, dict) and "subject" in item})

    async def own(self, place: TopicPart, *, at_present: bool = False) -> list[str]:
        """Returns the subjects that need no record name, the likeliest first.

        Multiple associations are inconclusive.
        """
        associated = await self.associated(place, at_present=at_present)
        subjects = [*associated, place.subject()] if len(associated) == 1 else [place.subject(), *associated]
        return list(dict.fromkeys(subjects))

    async def relation(self, schema: SchemaId, place: TopicPart) -> SchemaRelation:
        subjects = await self.having(schema, place, with_deleted=True, is_optional=True)
        if subjects and await self.first_among(await self.own(place), subjects):
            return SchemaRelation.OWN
        is_foreign = subjects and all(_is_foreign(subject, place) for subject in subjects)
        return SchemaRelation.FOREIGN if is_foreign else SchemaRelation.UNCLEAR

    async def having(
        self, schema: SchemaId, place: TopicPart, *, with_deleted: bool = False, is_optional: bool = False
    ) -> list[str]:
        """Returns all subjects that have the schema, with their contexts."""
        deleted = "&deleted=true" if with_deleted else ""

        async def in_scope(number: int, scope: str) -> list[str]:
            return subjects_in(await self._find(versions_path(number, scope) + deleted, is_optional=is_optional) or [])

        if isinstance(schema, UUID):
            ids = _ids_in(await self._find(f"/schemas/guids/{schema}/ids") or [])
            return [subject for number, scope in ids for subject in await in_scope(number, scope)]
        for scope in await self.own(place) if schema <= _LARGEST_ID else ():
            if subjects := await in_scope(schema, scope):
                return subjects
        return []

    async def first_among(self, wanted: Sequence[str], subjects: Collection[str]) -> str | None:
        """Returns the member of `subjects` that matches the earliest candidate name, directly or through an alias."""
        for name in wanted:
            subject = _named(name, subjects)
            if subject is None:
                config = await self._find(f"/config/{quote(name, safe='')}", is_optional=True)
                if isinstance(config, dict) and config.get("alias"):
                    subject = _named(str(config["alias"]), subjects)
            if subject is not None:
                return subject
        return None

    async def of_records(
        self,
        place: TopicPart,
        strategy: SubjectStrategy,
        schemas: Iterable[SchemaId],
        written: Collection[SchemaId],
        record_names: Callable[[SchemaId], Awaitable[list[str]]],
    ) -> dict[SchemaId, str]:
        """Returns the subject in which each schema evolves, unless it has none.

        Several subjects may have a schema. Those with most of the schemas that are `written` to the topic come first.
        Then the association decides, then `strategy`, then the other strategies.
        """
        associated = await self.associated(place, at_present=True)
        having = {schema: await self.having(schema, place, with_deleted=True) for schema in schemas}
        counts = Counter(subject for schema in written for subject in having.get(schema, ()))
        chosen = {}
        for schema, subjects in having.items():
            maximum = max((counts[subject] for subject in subjects), default=0)
            best = sorted(subject for subject in subjects if counts[subject] == maximum)
            if len(best) > 1:
                names = await record_names(schema)
                strategies = dict.fromkeys(
                    (strategy, SubjectStrategy.TOPIC, SubjectStrategy.TOPIC_RECORD, *SubjectStrategy)
                )
                named = [place.subject(way, name) for way in strategies for name in names or [""]]
                wanted = list(dict.fromkeys(filter(None, (*associated, *named))))
                chosen[schema] = await self.first_among(wanted, best) or _likeliest(place, best)
            elif best:
                chosen[schema] = best[0]
        return chosen


def has_context(subject: str) -> bool:
    return _CONTEXT.match(subject) is not None


def _is_foreign(subject: str, place: TopicPart) -> bool:
    """Returns True for `TOPIC-key`, `TOPIC-value` and `TOPIC-RECORD`, unless the topic may be a copy of that one.

    Copies are usually named like `source.orders` or `orders-dlq`.
    """
    topic, _, suffix = _CONTEXT.sub("", subject).rpartition("-")
    is_part = suffix in ("key", "value")
    if not topic or not (is_part or "." in suffix or suffix[:1].isupper()):
        return False
    may_be_copy = re.search(rf"(^|[._-]){re.escape(topic)}($|[._-])", place.topic) is not None
    return not may_be_copy or (is_part and suffix != place.part)


def _named(name: str, subjects: Collection[str]) -> str | None:
    """A name without a context stands for that name in any context."""
    if name in subjects:
        return name
    return next((subject for subject in subjects if _CONTEXT.sub("", subject) == name), None)


def _likeliest(place: TopicPart, subjects: Iterable[str]) -> str:
    """Chooses among subjects that no strategy explains. Key subjects do not apply to values, and vice versa."""
    other_part = "-value" if place.part == "key" else "-key"
    return min(subjects, key=lambda subject: (subject.endswith(other_part), not subject.startswith(f"{place.topic}-")))


def _ids_in(answer: Any) -> list[tuple[int, str]]:
    """Returns the ids of a GUID, each with the prefix of its context. Raises `RegistryError`."""
    try:
        return [(int(item["id"]), "" if item["context"] == "." else f":{item['context']}:") for item in answer]
    except KeyError, TypeError, ValueError:
        raise RegistryError("the schema registry returned no list of IDs; check its address") from None
