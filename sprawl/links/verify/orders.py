"""The requests about verification that the active controller answers, with their authorization."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

import msgspec

from sprawl.links.changes import link_settings
from sprawl.links.facts import MirrorGap, forget_gaps, remember_gap
from sprawl.links.homes.messages import parse
from sprawl.links.verify.findings import RecordRange
from sprawl.links.verify.results import accept
from sprawl.links.verify.verifier import LinkVerifier
from sprawl.quorum.controller import Controller
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import LinkedTopic
from sprawl.quorum.records import MetadataRecord
from sprawl.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl_protocol.errors import ApiError, ErrorCode


class _Verify(msgspec.Struct):
    link_name: str
    topics: list[str] = []
    accept_gaps: bool = False
    accept: list[str] = []
    """Patterns for the subjects of findings."""


class _Compare(msgspec.Struct):
    link_name: str
    ranges: list[RecordRange]


class VerifyOrders:
    def __init__(
        self,
        verifier: LinkVerifier,
        controller: Controller,
        authorizer: Authorizer,
        audit: Callable[[Requester, str, Sequence[str]], None],
    ) -> None:
        self._verifier = verifier
        self._controller = controller
        self._authorizer = authorizer
        self._audit = audit

    async def do(self, requester: Requester, fields: Mapping[str, Any]) -> Any:
        """Returns a `LinkVerification` as JSON values, or None. Raises `ApiError`."""
        name = fields.get("order")
        operation = {"recent": Operation.DESCRIBE, "gap": Operation.CLUSTER_ACTION}.get(str(name), Operation.ALTER)
        check_access(self._authorizer, requester, operation, CLUSTER)
        match name:
            case "recent":
                return msgspec.to_builtins(await self._verifier.recent(parse(fields, _Verify).link_name))
            case "compare":
                order = parse(fields, _Compare)
                self._check_topics(order.link_name, [offsets.topic for offsets in order.ranges])
                return msgspec.to_builtins(await self._verifier.compare(order.link_name, order.ranges))
            case "gap":
                gap = parse(fields.get("gap"), MirrorGap)
                await self._controller.commit(lambda ground: _remember(ground.image, gap))
                return None
            case _:
                return await self._verify(requester, parse(fields, _Verify))

    def _check_topics(self, name: str, topics: Sequence[str]) -> None:
        """Raises `ApiError`."""
        image = self._controller.ground().image
        link_settings(image, name)
        if others := [topic for topic in topics if _link_of(image, topic) != name]:
            why = f"The topic {others[0]!r} does not belong to the link {name!r}."
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, why)

    async def _verify(self, requester: Requester, order: _Verify) -> Any:
        name = order.link_name
        self._check_topics(name, order.topics)
        if order.accept_gaps:
            await self._controller.commit(lambda ground: forget_gaps(ground.image, name, order.topics or None))
            self._audit(requester, "links-changed", [f"{name}: accept gaps {','.join(order.topics)}".strip()])
        if order.accept:
            findings = (await self._verifier.verify(name, set(order.topics), by_operator=False)).findings
            chosen = [finding for finding in findings if finding.choice and _matches(finding.subject, order.accept)]
            await self._controller.commit(lambda _: accept(name, chosen))
            self._audit(requester, "links-changed", [f"{name}: accept {finding.subject}" for finding in chosen])
        return msgspec.to_builtins(await self._verifier.verify(name, set(order.topics)))


def _matches(subject: str, patterns: Sequence[str]) -> bool:
    return any(subject == pattern or fnmatchcase(subject, pattern) for pattern in patterns)


def _link_of(image: MetadataImage, topic: str) -> str:
    return LinkedTopic.of(image.config(ConfigKind.TOPIC, topic)).link


def _remember(image: MetadataImage, gap: MirrorGap) -> list[MetadataRecord]:
    topic = image.topics_by_id.get(gap.topic_id)
    link = "" if topic is None else _link_of(image, topic.name)
    return remember_gap(image, link, gap) if link else []
