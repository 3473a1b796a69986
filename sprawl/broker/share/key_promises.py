"""Rejects adding partitions to a topic while that would break one of its per-key guarantees.

Producers choose a partition from the key and the partition count. After the count changes, a key's next record may go
to a different partition, where it cannot cancel the earlier records and is not ordered after them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import islice
from shlex import quote
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import EARLIEST, LATEST, TopicClient, check
from sprawl.base.config.share_groups import KEY_ORDER
from sprawl.base.contract.deliveries import WAITING_COUNT
from sprawl.base.contract.topics import OneTopic
from sprawl.base.runtime.cooperative import InThread
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import NodeChannel, TopicDependencies
from sprawl.broker.share.partition_state import PartitionState
from sprawl.broker.share.record_states import KeyOrderMode
from sprawl.broker.share.settings import OffsetReset, ResetPoint
from sprawl.broker.share.state_client import ShareStateClient
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.controller.topic_rules.delays import delay_topics_of
from sprawl.cluster.metadata.image import ConfigKind, TopicImage
from sprawl.cluster.metadata.own_settings import group_settings, topic_settings
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.left_out import LeftOut
from sprawl_protocol.errors import ApiError, ErrorCode

_SECONDS: Final = 5.0
_SAMPLE_RECORDS: Final = 100
_SAMPLE_BYTES: Final = 64 * 1024
_GroupStates = Mapping[tuple[UUID, int], PartitionState]


class KeyPromises:
    def __init__(
        self, dependencies: TopicDependencies, calls: NodeCalls, share_states: ShareStateClient, in_thread: InThread
    ) -> None:
        self._cluster = NodeChannel(dependencies, "key promises", _SECONDS)
        self._calls = calls
        self._share_states = share_states
        self._in_thread = in_thread
        self._clock = dependencies.clock

    async def check_may_grow(self, name: str, count: int) -> None:
        """Checks that adding partitions would not separate a key from its unfinished records.

        Raises `ApiError` with POLICY_VIOLATION, including when a broker that the check needs does not respond.
        """
        topic = self._cluster.image.topics.get(name)
        if topic is None or count <= len(topic.partitions):
            return  # the controller rejects these
        try:
            obstacle = await self._obstacle(topic)
        except (ApiError, ClientError) as problem:
            obstacle = (
                f"Cannot determine whether earlier records with these keys are unfinished: {problem}. Retry later."
            )
        if obstacle:
            raise ApiError(
                ErrorCode.POLICY_VIOLATION,
                f"Cannot add partitions to {name} now, because keys would map to different partitions. {obstacle}",
            )

    async def _obstacle(self, topic: TopicImage) -> str | None:
        """Returns the guarantee that would break and what to do, or None. Raises `ApiError`, `ClientError`."""
        image = self._cluster.image
        is_read_in_order = False
        for group_id in image.configured(ConfigKind.GROUP):
            own = group_settings(image, group_id)
            if own.get(KEY_ORDER, KeyOrderMode.OFF) == KeyOrderMode.OFF:
                continue
            reset = OffsetReset.parse(own.get("share.auto.offset.reset", "latest"))
            states = await self._states(group_id, [topic])
            if not states and (reset.point is ResetPoint.LATEST or await self._states(group_id, image.topics.values())):
                continue
            is_read_in_order = True
            unfinished = await self._unfinished(states, reset, topic)
            if unfinished and states:
                return (
                    f"Share group {group_id} uses key ordering, and has {unfinished} unfinished records. Start its "
                    "consumers, and stop the producers until the group has no lag, or disable key ordering with "
                    f"{KEY_ORDER}=off."
                )
            if unfinished and await self._may_have_keys(topic):
                return (
                    f"Share group {group_id} uses key ordering, and has not subscribed to a topic yet. If the group "
                    f"will consume this topic, it has {unfinished} unfinished records: start its consumers, and wait "
                    "until they finish these records. If the group will consume another topic, run `sprawl-admin "
                    f"share seek {quote(group_id)} --topic TOPIC --to-earliest --yes`. If the group is unused, set "
                    f"{KEY_ORDER}=off."
                )
        for delay_topic in delay_topics_of(image, topic.name):
            cancels = topic_settings(image, delay_topic.name).in_force(None).compacts  # it has its own policy
            if (cancels or is_read_in_order) and (waiting := await self._waiting(delay_topic)):
                harm = "could not be replaced or canceled" if cancels else "would lose their per-key ordering"
                return (
                    f"Pending records in {delay_topic.name} {harm}, and that topic has {waiting} pending. Stop its "
                    "producers until no records are pending, or deliver the records with `sprawl-admin topic due "
                    f"{delay_topic.name} --now`."
                )
        return None

    async def _unfinished(self, states: _GroupStates, reset: OffsetReset, topic: TopicImage) -> int:
        """Returns the lag of a group that has these states in the topic. Raises `ApiError`, `ClientError`."""
        client = TopicClient(self._cluster, topic.name)
        await client.find()
        firsts = await client.offsets(EARLIEST)
        ends = await client.offsets(LATEST)
        begins = firsts if reset.point is ResetPoint.EARLIEST else ends
        if reset.point is ResetPoint.BY_DURATION:
            begins = await client.offsets(max(self._clock.wall_ms() - reset.duration_ms, 0))
        lag = 0
        for index, end in ends.items():
            state = states.get((topic.id, index))
            if state is not None and state.start_offset >= 0:
                lag += min(end - firsts[index], max(end - state.start_offset - max(state.finished_records, 0), 0))
            elif begins[index] >= 0:
                lag += max(end - begins[index], 0)
        return lag

    async def _may_have_keys(self, topic: TopicImage) -> bool:
        """Checks the oldest and newest records of each partition for keys. Raises `ApiError`, `ClientError`."""
        client = TopicClient(self._cluster, topic.name)
        await client.find()
        firsts = await client.offsets(EARLIEST)
        for index, end in (await client.offsets(LATEST)).items():
            for offset in (firsts[index], max(end - _SAMPLE_RECORDS, firsts[index])) if end > firsts[index] else ():
                (data,) = await client.fetch({index: offset}, committed=False, partition_bytes=_SAMPLE_BYTES)
                check(data.error_code, f"{topic.name}-{index}")
                if await self._in_thread(partial(_has_key, StoredBatches.fetched(data, offset))):
                    return True
        return False

    async def _states(self, group_id: str, topics: Iterable[TopicImage]) -> _GroupStates:
        """Returns the states of the partitions that the group has subscribed to. Raises `ApiError`."""
        partitions = [(topic.id, partition.index) for topic in topics for partition in topic.partitions]
        states = {}
        for partition, state in (await self._share_states.summaries(group_id, partitions)).items():
            if isinstance(state, ApiError):
                raise state
            if state.state_epoch > 0 or state.start_offset >= 0:
                states[partition] = state
        return states

    async def _waiting(self, delay_topic: TopicImage) -> int:
        """Returns the number of waiting records. Raises `ApiError`, `ClientError`."""
        query = OneTopic(delay_topic.name)
        leaders = sorted({partition.leader for partition in delay_topic.partitions if partition.leader >= 0})
        answers = await asyncio.gather(*(self._calls.ask_node(node, WAITING_COUNT, query) for node in leaders))
        counts = {index: count for answer in answers for index, count in answer if count is not None}
        if len(counts) < len(delay_topic.partitions):
            raise ApiError(
                ErrorCode.LEADER_NOT_AVAILABLE,
                f"pending records have not been counted yet in some partitions of {delay_topic.name}",
            )
        return sum(counts.values())


def _has_key(batches: StoredBatches) -> bool:
    """Returns True if one of the first records has a key, or cannot be read."""
    sample = islice(batches.records(), _SAMPLE_RECORDS)
    return any(isinstance(record, LeftOut) or record.key is not None for record in sample)
