"""Caches encoded parts of Metadata responses, because a broker failure makes thousands of clients refresh at once.

The bytes are identical to those of `MetadataResponse.build`. A topic is re-encoded only after it changes, and the list
of all topics is joined once per metadata image. The parts are sliced from encoded single-item responses, so the message
is still declared in only one place.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, cast

from sprawl.base.security.access import EVERYWHERE, Scope
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.compiler import put_varint
from sprawl_protocol.framing import frame_parts
from sprawl_protocol.message import Response, binary, field, int16, int32
from sprawl_protocol.messages import MetadataResponse, MetadataResponsePartition, MetadataResponseTopic
from sprawl_protocol.primitives import Buffer

_THROTTLED_SINCE: Final = 3
_THROTTLE_BYTES: Final = 4
"""Size of the throttle time, with which responses of these versions begin."""
_FLEXIBLE_SINCE: Final = 9
_ENCODED_AT_ONCE: Final = 100
"""Partitions that are encoded per event loop iteration: about 1 ms."""
_MAX_EXAMINED: Final = 2000
"""Topics to look up per event loop iteration."""
_LISTS: Final = 10
"""Lists kept for clients that may see different topics. Each takes up to 100 bytes per partition."""


class EncodedMetadata(Response, api_key=ApiKey.METADATA, versions="0-13", flexible="9+"):
    """A response that is already encoded for one version."""

    version: int = field(int16, default=0)
    parts: list[Buffer] = field(binary, default_factory=list)
    throttle_time_ms: int = field(int32, default=0)
    """The throttle time, which a request quota sets after the encoding. With 0, the encoded value stays."""

    def build(self, version: int) -> list[Buffer]:
        assert version == self.version, "it was encoded for the client that asked"
        if not self.throttle_time_ms or version < _THROTTLED_SINCE:
            return list(self.parts)
        head, *rest = self.parts
        return [self.throttle_time_ms.to_bytes(_THROTTLE_BYTES, "big") + bytes(head)[_THROTTLE_BYTES:], *rest]

    def framed(self, version: int, correlation_id: int) -> list[Buffer]:
        return frame_parts(self.build(version), self.header_version(version), correlation_id)

    def plain(self) -> MetadataResponse:
        return MetadataResponse.parse(b"".join(self.parts), self.version)


class ShowsTopics(Protocol):
    """Describes topics for one kind of client."""

    def topic(self, found: TopicImage) -> MetadataResponseTopic:
        """Returns the topic without its partitions."""

    def partition(self, found: TopicImage, partition: PartitionImage) -> MetadataResponsePartition: ...


class _Layout:
    """Positions of the lists in a Metadata response of one version."""

    def __init__(self, version: int) -> None:
        self.version = version
        tags = int(version >= _FLEXIBLE_SINCE)
        self._behind_topics = 4 * (8 <= version <= 10) + 2 * (version >= 13) + tags  # operations, error code
        self._behind_partitions = 4 * (version >= 8) + tags  # operations
        self._before_topic = len(MetadataResponse().encode(version)) - self._behind_topics - len(self._count(0))
        self._before_partition = len(self.topic(MetadataResponseTopic(name=""))) - self._behind_partitions
        self._before_partition -= len(self._count(0))

    def answer(self, answer: MetadataResponse, topics: Sequence[Buffer], count: int) -> EncodedMetadata:
        """Inserts `count` encoded `topics`, in any number of buffers, into `answer`, which has no topics."""
        data = answer.encode(self.version)
        end = len(data) - self._behind_topics
        head = data[: end - len(self._count(0))] + self._count(count)
        parts = [head, *topics, data[end:]]
        return EncodedMetadata(version=self.version, parts=parts, throttle_time_ms=answer.throttle_time_ms)

    def topic(self, topic: MetadataResponseTopic) -> bytes:
        """Returns a topic, encoded as it appears in a response."""
        data = MetadataResponse(topics=[topic]).encode(self.version)
        return data[self._before_topic + len(self._count(1)) : len(data) - self._behind_topics]

    def partitions(self, partitions: list[MetadataResponsePartition]) -> bytes:
        data = self.topic(MetadataResponseTopic(name="", partitions=partitions))
        return data[self._before_partition + len(self._count(len(partitions))) : len(data) - self._behind_partitions]

    def with_partitions(self, topic: bytes, partitions: Iterable[bytes], count: int) -> bytes:
        """Adds encoded partitions to `topic`, which has none."""
        end = len(topic) - self._behind_partitions
        return b"".join((topic[: end - len(self._count(0))], self._count(count), *partitions, topic[end:]))

    def _count(self, items: int) -> bytes:
        if self.version < _FLEXIBLE_SINCE:
            return items.to_bytes(4, "big")
        encoded = bytearray()
        put_varint(encoded, items + 1)
        return bytes(encoded)


@dataclass(frozen=True, slots=True)
class _TopicList:
    image: MetadataImage
    encoded: bytes
    count: int


class EncodedTopics:
    """Caches the encoded topics of successive images, for one kind of client."""

    def __init__(self, version: int) -> None:
        self.layout = _Layout(version)
        self._known: dict[tuple[str, int], tuple[TopicImage, bytes]] = {}
        """Encoded topics by name and by the operations shown to the client."""
        self._kept = 0
        self._lists: dict[tuple[int, Scope], _TopicList] = {}
        """Lists of all topics that a client may see, by the operations shown to it. The last used are at the end."""
        self._joining = asyncio.Lock()

    async def topic(self, shown: ShowsTopics, topic: TopicImage, operations: int) -> bytes:
        """Returns an encoded topic. Other tasks run while a large topic is encoded."""
        known = self._known.get((topic.name, operations))
        if known is not None and known[0] is topic:
            return known[1]
        bare = shown.topic(topic)
        bare.topic_authorized_operations = operations
        parts = []
        for start in range(0, len(topic.partitions), _ENCODED_AT_ONCE):
            if start:
                await sleep(0)
            some = topic.partitions[start : start + _ENCODED_AT_ONCE]
            parts.append(self.layout.partitions([shown.partition(topic, partition) for partition in some]))
        encoded = self.layout.with_partitions(self.layout.topic(bare), parts, len(topic.partitions))
        self._known[topic.name, operations] = topic, encoded
        return encoded

    def forget_former(self, image: MetadataImage) -> None:
        """Drops the encodings of deleted and changed topics, once they may make up most of the cache."""
        if len(self._known) > 2 * max(len(image.topics), self._kept) + _MAX_EXAMINED:
            self._known = {key: known for key, known in self._known.items() if image.topics.get(key[0]) is known[0]}
            self._kept = len(self._known)

    async def all(
        self, shown: ShowsTopics, image: MetadataImage, operations: int, scope: Scope = EVERYWHERE
    ) -> tuple[bytes, int]:
        """Returns the joined encodings and the count of all topics in `scope`, from `image` or a later one."""
        async with self._joining:  # requests that arrive in the meantime use this result
            known = self._lists.pop((operations, scope), None)
            if known is None or (known.image.topics is not image.topics and known.image.offset < image.offset):
                known = await self._join(shown, image, operations, scope)
            self._lists[operations, scope] = known
            if len(self._lists) > _LISTS:
                del self._lists[next(iter(self._lists))]
            return known.encoded, known.count

    async def _join(self, shown: ShowsTopics, image: MetadataImage, operations: int, scope: Scope) -> _TopicList:
        encoded, fresh = [], 0
        for number, topic in enumerate(image.topics.values(), 1):
            if topic.name in scope:
                known = self._known.get((topic.name, operations))
                if known is None or known[0] is not topic:
                    fresh += len(topic.partitions)
                    encoded.append(await self.topic(shown, topic, operations))
                else:
                    encoded.append(known[1])
            if fresh >= _ENCODED_AT_ONCE or number % _MAX_EXAMINED == 0:
                fresh = 0
                await sleep(0)
        return _TopicList(image, b"".join(encoded), len(encoded))


def plain(answer: Response | None) -> MetadataResponse:
    """Returns a response with its topics decoded."""
    return answer.plain() if isinstance(answer, EncodedMetadata) else cast(MetadataResponse, answer)
