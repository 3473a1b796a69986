"""Coordinates all brokers' search for a key, one step at a time.

Records keep moving during the search, so the steps follow a record's path, and search each source before its copies. A
value that has left its source by then is already in the copy.

    journal -> the leader's disk -> tier, trash, second region -> table -> all other disks

The write-ahead log and the tier's cache hold partial batches, in which a value may appear without its key. Brokers
therefore empty them instead, once no other location has a value. Old object versions come last, because each deletion
from a versioned bucket creates one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.stored_keys import SEARCH_KEY, KeyInFiles, KeySearchOrder, KeySearchStep, StoredKeyQuery
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.security.access import Requester
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.capabilities import Capability, upgrade_advice
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode

_ANSWER_SECONDS: Final = 2.0
"""Extra time for the response of a broker whose search has timed out."""
_FINAL_STEPS: Final = (KeySearchStep.BUFFERS, KeySearchStep.SEGMENT_VERSIONS, KeySearchStep.SHARED_VERSIONS)
"""They discard data, so they run only after all earlier steps have found no value."""


def search_steps(topic: TopicImage, nodes: list[int]) -> Iterator[tuple[KeySearchStep, Mapping[int, list[int]]]]:
    """Yields each step of a search, with the partitions by node. Any node may have a former replica's files."""
    numbers = [partition.index for partition in topic.partitions]
    led: dict[int, list[int]] = {}
    for partition in topic.partitions:
        led.setdefault(partition.leader, []).append(partition.index)
    first_leader = {topic.partitions[0].leader: numbers}
    yield KeySearchStep.JOURNAL, first_leader
    yield KeySearchStep.DISK, led
    yield KeySearchStep.BUCKETS, led
    yield KeySearchStep.TABLE, first_leader
    yield KeySearchStep.DISK, {node: sorted(set(numbers).difference(led.get(node, ()))) for node in nodes}
    yield KeySearchStep.BUFFERS, dict.fromkeys(nodes, numbers)
    yield KeySearchStep.SEGMENT_VERSIONS, led
    yield KeySearchStep.SHARED_VERSIONS, first_leader


def deleted_topic_warnings(name: str, topic_ids: Iterable[UUID]) -> list[str]:
    """The command specifies the ID, because the name would purge the live topic."""
    return [
        f"a deleted topic named {name} was not searched, and an undelete would restore its records: to purge it, run "
        f"`sprawl-admin topic delete {topic_id} --purge`, and then add --yes"
        for topic_id in topic_ids
    ]


class ClusterKeySearch:
    def __init__(
        self, calls: NodeCalls, image: Callable[[], MetadataImage], clock: Clock, user: Requester, query: StoredKeyQuery
    ) -> None:
        self._calls = calls
        self._image = image
        self._clock = clock
        self._user = user
        self._query = query
        self._deadline = clock.monotonic() + query.seconds
        self._result = KeyInFiles([], [])
        self._silent: set[int] = set()

    async def run(self, topic: TopicImage) -> KeyInFiles:
        result, before = self._result, self._layout(topic)
        for step, by_node in self._steps(topic):
            if self._query.only_table and step is not KeySearchStep.TABLE:
                continue
            if step in _FINAL_STEPS and (result.values or result.unsearched):
                continue
            query = with_fields(self._query, seconds=max(self._deadline - self._clock.monotonic(), 0))
            async with asyncio.TaskGroup() as tasks:
                for node, partitions in by_node.items():
                    if partitions and node not in self._silent:
                        tasks.create_task(self._ask(node, KeySearchOrder(query, topic.id, step, partitions)))
        if self._layout(topic) != before and not self._query.only_table and self._query.set_aside is None:
            result.unsearched.append("brokers or leaders changed during the search: repeat it")
        if self._query.has_json_key and (advice := upgrade_advice(self._image(), Capability.JSON_KEYS)):
            result.unsearched.append(advice.rstrip("."))
        is_check = not self._query.only_table and self._query.set_aside is None
        result.deleted_topics = [
            deleted.id
            async for deleted in cooperatively(deleted_topics(self._image()))
            if deleted.name == topic.name and not deleted.obstacle
        ]
        if is_check:
            result.unsearched += deleted_topic_warnings(topic.name, result.deleted_topics)
        may_have_fields = self._query.has_json_key or self._query.forms
        if is_check and may_have_fields and (advice := upgrade_advice(self._image(), Capability.RECORD_FORMATS)):
            result.unsearched.append(advice.rstrip("."))
        result.values.sort(key=lambda values: (values.place, values.partition, values.node or 0, values.key))
        result.damaged.sort(key=lambda damaged: (damaged.node, damaged.file))
        return with_fields(result, unsearched=list(dict.fromkeys(result.unsearched)), compares_json_keys=True)

    def _steps(self, topic: TopicImage) -> Iterable[tuple[KeySearchStep, Mapping[int, list[int]]]]:
        nodes = sorted(self._image().brokers)
        if self._query.set_aside is None:
            return search_steps(topic, nodes)
        numbers = [partition.index for partition in topic.partitions]
        return [(KeySearchStep.SET_ASIDE, dict.fromkeys(nodes, numbers))]

    def _layout(self, topic: TopicImage) -> tuple[set[int], list[int]]:
        image = self._image()
        partitions = image.topics_by_id[topic.id].partitions if topic.id in image.topics_by_id else ()
        return set(image.brokers), [partition.leader_epoch for partition in partitions]

    async def _ask(self, node: int, order: KeySearchOrder) -> None:
        if node < 0:
            self._result.unsearched.append("the replicas of an offline partition were not searched")
            return
        try:
            answer = await self._answer(node, order)
        except (ApiError, ClientError) as problem:
            self._silent.add(node)
            reason = (problem.message if isinstance(problem, ApiError) else str(problem)).rstrip(".")
            self._result.unsearched.append(f"broker {node} has not searched its copies: {reason}")
        else:
            self._result.values += answer.values
            self._result.damaged += answer.damaged
            self._result.unsearched += answer.unsearched
            self._result.removed_versions += answer.removed_versions

    async def _answer(self, node: int, order: KeySearchOrder) -> KeyInFiles:
        """Waits for a broker's search.

        A search may take an hour, so a failed broker is detected from the metadata. Raises `ApiError`, `ClientError`.
        """
        deadline = self._clock.monotonic() + order.query.seconds + _ANSWER_SECONDS
        asking = asyncio.create_task(self._calls.ask_node(node, SEARCH_KEY, order, self._user))
        try:
            while not (await asyncio.wait([asking], timeout=_ANSWER_SECONDS))[0]:
                broker = self._image().brokers.get(node)
                if broker is None or broker.fenced or self._clock.monotonic() >= deadline:
                    raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "the broker does not respond")
            return asking.result()
        finally:
            await cancel_all([asking])
