"""Changes the home of topics: mirrors become ordinary topics, whose offsets this cluster assigns.

The leaders hold new records of producers, and tell where their partitions end (`home_change.py`). Then one change of
the metadata makes the topic an ordinary one, with new leader epochs, in which the leaders append the held records
(`topic_leaders.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from sprawl.links.changes import link_settings, mirrors_of, promote_topic
from sprawl.links.homes.promoting_leader import Conditions
from sprawl.links.homes.topic_leaders import PreparedTopic, TopicLeaders
from sprawl.links.settings import FORWARD
from sprawl.links.source import SourceCluster
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import STALE
from sprawl.routing.topic_client import LATEST, Leader, offsets_of
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import ListTransactionsRequest, ListTransactionsResponse

_RETENTION: Final = ("retention.ms", "retention.bytes")


class Promotion:
    def __init__(self, link: str, source: SourceCluster, leaders: TopicLeaders) -> None:
        self._link = link
        self._source = source
        self._leaders = leaders
        self.notes: dict[str, str] = {}
        """Effects that operators should know before, by topic."""

    async def problems(self, image: MetadataImage, topics: Sequence[str], conditions: Conditions) -> dict[str, str]:
        """Returns each topic with the reason why it cannot be promoted now. Raises `ApiError`, `ClientError`."""
        mirrors = mirrors_of(image, self._link)
        found = {
            topic: f"it no longer follows: {mirrors[topic]}; `link failover` promotes it"
            for topic in topics
            if mirrors[topic]
        }
        for topic in topics:
            if (stale := image.config(ConfigKind.TOPIC, topic).get(STALE)) and not conditions.force:
                found.setdefault(topic, f"{stale}: use `link refresh`, or --force")
        if asked := [topic for topic in topics if topic not in found]:
            for told in (await self._source.metadata(asked)).topics:
                name = told.name or ""
                if told.topic_id != image.topics[name].id or len(told.partitions) != len(image.topics[name].partitions):
                    found[name] = "it has another id or more partitions at the source: wait until the link has seen it"
        asked = [topic for topic in asked if topic not in found]
        states = await asyncio.gather(*(self._prepare(image, topic, conditions, hold=False) for topic in asked))
        forwards = link_settings(image, self._link).get("writes") == FORWARD
        for topic, state in zip(asked, states, strict=True):
            if not forwards:
                self.notes[topic] = "no way back: the source gets no new records unless the link has writes=forward"
            elif any(each.get("transactional") for each in state.states):
                self.notes[topic] = "no way back from the next transaction on, and there were some lately"
        return found | {topic: state.problem for topic, state in zip(asked, states, strict=True)}

    async def promote(self, image: MetadataImage, topics: Sequence[str], conditions: Conditions) -> dict[str, str]:
        """Returns each topic with the reason why it was not promoted, or with what is left to do.

        Raises `ApiError`, `ClientError`."""
        retention, given = await self._retention(topics), link_settings(image, self._link)
        return await self._leaders.for_each(
            topics, lambda topic: self._promote(image, topic, conditions, given, retention[topic])
        )

    async def _promote(
        self,
        image: MetadataImage,
        topic: str,
        conditions: Conditions,
        given: Mapping[str, str],
        retention: Mapping[str, str],
    ) -> str:
        """Returns the reason why the topic was not promoted, or what is left to do."""
        state = await self._prepare(image, topic, conditions, hold=True)
        ends = [int(each.get("end", -1)) for each in state.states]
        problem = await self._leaders.change_home(
            image, topic, state, given, lambda ground: promote_topic(ground.image, topic, ends, retention)
        )
        if problem:
            return f"not promoted: {problem}"
        return "" if given.get("writes") == FORWARD else await self._left_behind(topic, ends)

    async def _prepare(self, image: MetadataImage, topic: str, conditions: Conditions, *, hold: bool) -> PreparedTopic:
        state = await self._leaders.prepare(
            image, topic, quiet=conditions.quiet_seconds, force=conditions.force, hold=hold
        )
        if writers := {producer for each in state.states for producer in each.get("transactions", ())}:
            return replace(state, problem=state.problem + await self._names(writers))
        return state

    async def _names(self, producers: set[int]) -> str:
        """Returns the transactional ids of producers at the source, as far as it tells them."""
        names: set[str] = set()
        try:
            for broker in await self._source.brokers():
                request = ListTransactionsRequest(producer_id_filters=sorted(producers))
                answer = await self._source.ask(request, ListTransactionsResponse, broker)
                names |= {each.transactional_id for each in answer.transaction_states}
        except ClientError:
            names.clear()
        return f" (transactional id {', '.join(sorted(names))})" if names else ""

    async def _left_behind(self, topic: str, ends: Sequence[int]) -> str:
        """Asks the source once more, because a forgotten producer may have written meanwhile."""
        answer = await self._source.metadata([topic])
        leaders = {(topic, each.partition_index): Leader(each.leader_id) for each in answer.topics[0].partitions}
        late = [
            f"partition {index} from offset {ends[index]} on"
            for (_, index), told in (await offsets_of(self._source, leaders, LATEST)).items()
            if not told.error_code and index < len(ends) and told.offset > ends[index]
        ]
        return f"a producer still writes to the source; missing here: {', '.join(late)}" if late else ""

    async def _retention(self, topics: Sequence[str]) -> dict[str, dict[str, str]]:
        """Returns the source's retention. Without it, this cluster's default might delete old records at once.

        Raises `ApiError`, `ClientError`."""
        found = {}
        for each in await self._source.topic_settings(topics, _RETENTION):
            values = {one.name: one.value for one in each.configs if one.value is not None}
            if each.error_code or values.keys() != set(_RETENTION):
                raise ApiError(
                    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
                    f"The source does not tell the retention of {each.resource_name}.",
                )
            found[each.resource_name] = values
        return found
