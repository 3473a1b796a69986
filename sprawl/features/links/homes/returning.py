"""Makes the former source the home of a promoted topic again, while producers keep writing to this cluster.

The former source already has all records (`writes/back_writer.py`). The leaders briefly hold new produce requests
(`returning_leader.py`), and forward them after the change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

from sprawl.base.contract.link_calls import NotReady, ReadyToReturn, WayBackOpen
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import link_settings
from sprawl.cluster.metadata.mirrors import MirrorState
from sprawl.features.links.changes import linked_topic, return_topic
from sprawl.features.links.homes.topic_leaders import TopicLeaders


class TopicReturn:
    def __init__(self, link: str, leaders: TopicLeaders) -> None:
        self._link = link
        self._leaders = leaders

    async def problems(self, image: MetadataImage, topics: Sequence[str]) -> dict[str, str]:
        """Returns each topic with the reason why it cannot return now. Raises `ApiError`."""
        if not link_settings(image, self._link).forwards:
            return dict.fromkeys(topics, "the former source gets new records only with --set writes=forward")
        problems = await asyncio.gather(*(self._problem(image, topic) for topic in topics))
        return {topic: problem or "" for topic, problem in zip(topics, problems, strict=True)}

    async def _problem(self, image: MetadataImage, topic: str) -> str | None:
        if linked_topic(image, topic).state is MirrorState.FAILED_OVER:
            return "a failover cannot be rolled back: `link refresh --force` copies the topic again"
        checked = await self._leaders.prepare(image.topics[topic], WayBackOpen, hold=False)
        return checked.problem if isinstance(checked, NotReady) else None

    async def return_all(self, image: MetadataImage, topics: Sequence[str]) -> dict[str, str]:
        """Rolls back the promotions, and returns each topic with the reason for a failure. Raises `ApiError`."""
        return await self._leaders.change_all(topics, partial(self._return, image))

    async def _return(self, image: MetadataImage, topic: str) -> str:
        prepared = await self._leaders.prepare(image.topics[topic], ReadyToReturn, hold=True)
        if isinstance(prepared, NotReady):
            await self._leaders.release(image.topics[topic])
            return f"not returned: {prepared.problem}"
        epochs = [partition.source_epoch for partition in prepared.partitions]
        refusal = await self._leaders.commit(
            image, prepared, lambda context: return_topic(context, topic, self._link, epochs)
        )
        return f"not returned: {refusal}" if refusal else ""
