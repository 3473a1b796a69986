"""Makes former sources the home of promoted topics again, while producers write to them here.

The former sources have all records by then (`back_writer.py`). The leaders hold new records of producers for a moment
(`home_return.py`), and pass them on after the change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from sprawl.links.changes import link_settings, return_topic
from sprawl.links.homes.topic_leaders import TopicLeaders
from sprawl.links.settings import FORWARD
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import has_failed_over


class TopicReturn:
    def __init__(self, link: str, leaders: TopicLeaders) -> None:
        self._link = link
        self._leaders = leaders

    async def problems(self, image: MetadataImage, topics: Sequence[str]) -> dict[str, str]:
        """Returns each topic with the reason why it cannot return now. Raises `ApiError`."""
        if link_settings(image, self._link).get("writes") != FORWARD:
            return dict.fromkeys(topics, "the former source gets new records only with --set writes=forward")
        asked = [topic for topic in topics if not has_failed_over(image.config(ConfigKind.TOPIC, topic))]
        asking = (self._leaders.prepare(image, topic, returning=True, hold=False) for topic in asked)
        found = dict.fromkeys(topics, "there is no way back from a failover: `link refresh --force` copies it anew")
        return found | {topic: state.problem for topic, state in zip(asked, await asyncio.gather(*asking), strict=True)}

    async def return_all(self, image: MetadataImage, topics: Sequence[str]) -> dict[str, str]:
        """Returns each topic with the reason why it has not returned. Raises `ApiError`."""
        given = link_settings(image, self._link)
        return await self._leaders.for_each(topics, lambda topic: self._return(image, topic, given))

    async def _return(self, image: MetadataImage, topic: str, given: Mapping[str, str]) -> str:
        state = await self._leaders.prepare(image, topic, returning=True, hold=True)
        epochs = [int(each.get("source_epoch", -1)) for each in state.states]
        problem = await self._leaders.change_home(
            image, topic, state, given, lambda ground: return_topic(ground.image, topic, self._link, epochs)
        )
        return f"not returned: {problem}" if problem else ""
