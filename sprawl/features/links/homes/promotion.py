"""Promotes mirrors to ordinary topics, whose offsets this cluster assigns.

The leaders hold new produce requests and report their end offsets (`promoting_leader.py`). A single metadata change
then converts the topic and starts new leader epochs, in which the leaders append the held records (`topic_leaders.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.base.client.topic_client import LATEST, Leader, check, offsets_of
from sprawl.base.contract.link_calls import HomeOrder, NotReady, ReadyToPromote
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import link_settings
from sprawl.cluster.metadata.mirrors import RETENTION
from sprawl.features.links.changes import linked_topic, promote_topic
from sprawl.features.links.homes.topic_leaders import TopicLeaders
from sprawl.features.links.source import SourceCluster
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import ListTransactionsRequest, ListTransactionsResponse

_NOT_FORWARDED: Final = "no rollback: the source gets no new records unless the link has writes=forward"
_TRANSACTIONS: Final = (
    "no rollback after the next transaction, and this topic has had transactions recently. Transactions are not "
    "written back, so an application that returns to the source would reprocess all input since the promotion"
)


class Promotion:
    def __init__(self, order: HomeOrder, source: SourceCluster, leaders: TopicLeaders) -> None:
        self._order = order
        self._source = source
        self._leaders = leaders
        self.notes: dict[str, str] = {}
        """The side effects of the promotion by topic, which `problems` collects for the operator."""

    async def problems(self, image: MetadataImage, topics: Sequence[str]) -> dict[str, str]:
        """Returns each topic with the reason why it cannot be promoted now. Raises `ApiError`, `ClientError`."""
        problems = {topic: reason for topic in topics if (reason := self._problem_of_state(image, topic))}
        if following := [topic for topic in topics if topic not in problems]:
            for there in (await self._source.metadata(following)).topics:
                here = image.topics[there.name or ""]
                if there.topic_id != here.id or len(there.partitions) != len(here.partitions):
                    why = (
                        "it has a different ID or more partitions at the source: wait until the link has detected "
                        "the change"
                    )
                    problems[here.name] = why
        candidates = [topic for topic in following if topic not in problems]
        answers = await asyncio.gather(*(self._check(image, topic) for topic in candidates))
        return problems | {topic: answer or "" for topic, answer in zip(candidates, answers, strict=True)}

    def _problem_of_state(self, image: MetadataImage, topic: str) -> str | None:
        mirror = linked_topic(image, topic)
        if mirror.stop_reason:
            return f"it has stopped mirroring: {mirror.stop_reason}; `link failover` promotes it"
        if mirror.stale and not self._order.force:
            return f"{mirror.stale}: use `link refresh`, or --force"
        return None

    async def _check(self, image: MetadataImage, topic: str) -> str | None:
        """Returns the leaders' objection to a promotion, and records its side effects."""
        checked = await self._leaders.prepare(image.topics[topic], ReadyToPromote, hold=False)
        if isinstance(checked, NotReady):
            is_transactional = bool(checked.transactions)
        else:
            is_transactional = any(partition.transactional for partition in checked.partitions)
        if not self._forwards(image):
            self.notes[topic] = _NOT_FORWARDED
        elif is_transactional:
            self.notes[topic] = _TRANSACTIONS
        return await self._explain(checked) if isinstance(checked, NotReady) else None

    def _forwards(self, image: MetadataImage) -> bool:
        return link_settings(image, self._order.link_name).forwards

    async def promote(self, image: MetadataImage, topics: Sequence[str]) -> dict[str, str]:
        """Promotes the topics. Returns each with the reason for a failure, or with a remaining manual step.

        Raises `ApiError`, `ClientError`.
        """
        retention = await self._retention(topics)
        return await self._leaders.change_all(topics, lambda topic: self._promote(image, topic, retention[topic]))

    async def _promote(self, image: MetadataImage, topic: str, retention: Mapping[str, str]) -> str:
        prepared = await self._leaders.prepare(image.topics[topic], ReadyToPromote, hold=True)
        if isinstance(prepared, NotReady):
            await self._leaders.release(image.topics[topic])
            return f"not promoted: {await self._explain(prepared)}"
        ends = [partition.end for partition in prepared.partitions]
        refusal = await self._leaders.commit(
            image, prepared, lambda context: promote_topic(context, topic, ends, retention).records
        )
        if refusal:
            return f"not promoted: {refusal}"
        return "" if self._forwards(image) else await self._describe_late_writes(topic, ends)

    async def _explain(self, refusal: NotReady) -> str:
        """Returns the problem, with the ids of the open transactions as far as the source reports them."""
        names: set[str] = set()
        try:
            for broker in await self._source.brokers() if refusal.transactions else ():
                request = ListTransactionsRequest(producer_id_filters=list(refusal.transactions))
                answer = await self._source.ask(request, ListTransactionsResponse, broker)
                names |= {transaction.transactional_id for transaction in answer.transaction_states}
        except ClientError:
            return refusal.problem
        return f"{refusal.problem} (transactional ID {', '.join(sorted(names))})" if names else refusal.problem

    async def _describe_late_writes(self, topic: str, ends: Sequence[int]) -> str:
        """Describes any records that a forgotten producer has written to the source during the promotion."""
        try:
            (there,) = (await self._source.metadata([topic])).topics
            leaders = {(topic, part.partition_index): Leader(part.leader_id) for part in there.partitions}
            answers = await offsets_of(self._source, leaders, LATEST)
            for code in (there.error_code, *(answer.error_code for answer in answers.values())):
                check(code, "the source did not report its end offsets")
        except (ApiError, ClientError) as problem:
            return f"promoted, but the source may have later records ({problem}): use `link verify`"
        late = [
            f"partition {index} from offset {ends[index]} onward"
            for (_, index), latest in answers.items()
            if index < len(ends) and latest.offset > ends[index]
        ]
        return f"a producer still writes to the source; missing here: {', '.join(late)}" if late else ""

    async def _retention(self, topics: Sequence[str]) -> dict[str, dict[str, str]]:
        """Returns the source's retention. Without it, this cluster's default might delete old records immediately.

        Raises `ApiError`, `ClientError`.
        """
        retention = {}
        for result in await self._source.topic_settings(topics, RETENTION):
            values = {setting.name: setting.value for setting in result.configs if setting.value is not None}
            if result.error_code or values.keys() != set(RETENTION):
                raise ApiError(
                    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
                    f"The source did not report the retention of {result.resource_name}.",
                )
            retention[result.resource_name] = values
        return retention
