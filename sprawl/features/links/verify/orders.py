"""Handles verification requests on the active controller. They raise `ApiError`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase

from sprawl.base.contract.link_calls import CompareOrder, GapReport, LinkQuery, MirrorGap, VerifyOrder
from sprawl.base.contract.link_findings import LinkVerification
from sprawl.base.security.access import Requester
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import link_settings
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.facts import forget_gaps, remember_gap
from sprawl.features.links.verify.results import accept
from sprawl.features.links.verify.verifier import LinkVerifier
from sprawl_protocol.errors import ApiError, ErrorCode


class VerifyOrders:
    def __init__(
        self,
        verifier: LinkVerifier,
        controller: Controller,
        audit: Callable[[Requester, str, Sequence[str]], None],
    ) -> None:
        self._verifier = verifier
        self._controller = controller
        self._audit = audit

    async def recent(self, _: Requester, query: LinkQuery) -> LinkVerification | None:
        return await self._verifier.recent(query.link_name)

    async def compare(self, _: Requester, order: CompareOrder) -> LinkVerification:
        self._check_topics(order.link_name, [offsets.topic for offsets in order.ranges])
        return await self._verifier.compare(order.link_name, order.ranges)

    async def remember_gap(self, _: Requester, report: GapReport) -> None:
        await self._controller.commit(lambda context: _remember(context.image, report.gap))

    def _check_topics(self, name: str, topics: Sequence[str]) -> None:
        """Checks that all topics belong to the link. Raises `ApiError`."""
        image = self._controller.context().image
        link_settings(image, name)
        if others := [topic for topic in topics if _link_of(image, topic) != name]:
            why = f"The topic {others[0]!r} does not belong to the link {name!r}."
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, why)

    async def verify(self, requester: Requester, order: VerifyOrder) -> LinkVerification:
        name = order.link_name
        self._check_topics(name, order.topics)
        if order.accept_gaps:
            await self._controller.commit(lambda context: forget_gaps(context.image, name, order.topics or None))
            self._audit(requester, "links-changed", [f"{name}: accept gaps {','.join(order.topics)}".strip()])
        if order.accept:
            findings = (await self._verifier.verify(name, set(order.topics), by_operator=False)).findings
            chosen = [finding for finding in findings if finding.choice and _matches(finding.subject, order.accept)]
            await self._controller.commit(lambda _: accept(name, chosen))
            self._audit(requester, "links-changed", [f"{name}: accept {finding.subject}" for finding in chosen])
        return await self._verifier.verify(name, set(order.topics))


def _matches(subject: str, patterns: Sequence[str]) -> bool:
    return any(subject == pattern or fnmatchcase(subject, pattern) for pattern in patterns)


def _link_of(image: MetadataImage, topic: str) -> str:
    return topic_settings(image, topic).linked.link


def _remember(image: MetadataImage, gap: MirrorGap) -> list[MetadataRecord]:
    topic = image.topics_by_id.get(gap.topic_id)
    link = "" if topic is None else _link_of(image, topic.name)
    return remember_gap(image, link, gap) if link else []
