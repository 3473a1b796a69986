"""Handles registry requests on the leader of `_schemas`, and writes their changes to that topic.

Changes are decided one at a time and in a thread, because large schemas take long to compare. Simple reads do not wait
for them.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final
from uuid import UUID

from sprawl import __version__
from sprawl.base.contract.schemas import RestRequest, RestResponse
from sprawl.base.runtime.cooperative import InThread
from sprawl.base.security.access import Authorizer, Requester
from sprawl.broker.internal_topics.common_topic import CommonTopic
from sprawl.broker.internal_topics.keyed_log import KeyedLog, KeyedRecord, KeyValue, TransactionalProducer
from sprawl.cluster.metadata.cluster_state import schema_id_floor
from sprawl.cluster.metadata.mirrors import LINK
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.registry.rest import RegistryApi, RestAnswer, is_quick
from sprawl.registry.state import RegistryState
from sprawl.registry.stored_records import parse_stored, read_batch
from sprawl.registry.subject_access import SubjectAccess
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_READ_BYTES: Final = 256 * 1024
_ONLY: Final = 0
"""The topic's partition."""
_TRIES: Final = 100
_PAUSE: Final = 0.05
"""Seconds between two tries to write after the records of another registry."""


class SchemaLog:
    """Applies the committed records of `_schemas`, and appends changes.

    A change is written only directly after the records that it was based on. Each ID is therefore assigned once, even
    while another registry implementation writes to the same topic.

    All methods raise `ApiError` if this node does not lead `_schemas`.
    """

    def __init__(self, topic: KeyedLog, topic_id: Callable[[], UUID | None], in_thread: InThread) -> None:
        """Starts with an empty state. `topic_id` returns None while the topic does not exist."""
        self._topic = topic
        self._topic_id = topic_id
        self._in_thread = in_thread
        self.forget()

    def forget(self) -> None:
        """Drops the state of a topic that another node leads now."""
        self.state = RegistryState()
        self._led: tuple[UUID | None, int] | None = None
        """Topic and leader epoch that the state belongs to. Between two epochs, compaction may remove tombstones that
        the state has not seen."""
        self._next = 0
        """The first offset that the state has not applied."""
        self._open: dict[TransactionalProducer, list[KeyedRecord]] = {}
        """Records of transactions that have not ended: a mirror may write in transactions."""

    @property
    def is_current(self) -> bool:
        """True if the state has applied all committed records."""
        return self._led == self._leadership() and self._next >= self._topic.stable_offset(_ONLY)

    async def catch_up(self) -> None:
        """Applies all committed records."""
        first = await self._topic.established(_ONLY)
        if self._led != self._leadership():
            self.forget()
            self._led, self._next = self._leadership(), first
        while self._next < self._topic.stable_offset(_ONLY):
            records, following = await self._topic.read(_ONLY, self._next, _READ_BYTES, read_batch)
            try:
                await self._in_thread(partial(self._apply, records))
            except Exception:
                self.forget()  # the state may be half changed, so the next request reloads it from the topic
                raise
            self._next = following

    async def write(self, pairs: Sequence[KeyValue]) -> bool:
        """Returns True once the records are committed and applied, False if the topic has records that the state does
        not know: nothing is written then."""
        if self._led != self._leadership() or self._next != self._topic.end_offset(_ONLY) or self._open:
            return False
        await self._topic.put(_ONLY, pairs, self._topic.leader_epoch(_ONLY)).wait()
        await self.catch_up()
        return True

    def _leadership(self) -> tuple[UUID | None, int]:
        return self._topic_id(), self._topic.leader_epoch(_ONLY)

    def _apply(self, records: Iterable[KeyedRecord]) -> None:
        for record in records:
            if record.producer is None:
                self._apply_one(record)
            elif record.marker is None:
                self._open.setdefault(record.producer, []).append(record)
            else:
                for one in self._open.pop(record.producer, []):
                    if record.marker.commit:
                        self._apply_one(one)

    def _apply_one(self, record: KeyedRecord) -> None:
        self.state.leader_epoch = record.leader_epoch
        try:
            value = None if record.value is None else parse_stored(record.value)
            self.state.apply(record.key, value, record.timestamp)
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as problem:
            reason = f"{type(problem).__name__}: {problem!s:.200}"  # the exception may hold the whole value
            log.warning(
                "_schemas has a record that was not written by a schema registry, ignored (%s): key %r",
                reason,
                record.key[:200],
            )


class RegistryLeader:
    def __init__(
        self,
        log: KeyedLog,
        topic: CommonTopic,
        quorum: MetadataQuorum,
        authorizer: Authorizer,
        in_thread: InThread,
    ) -> None:
        self._topic = topic
        self._quorum = quorum
        self._authorizer = authorizer
        self._in_thread = in_thread
        self._keyed_log = log
        self._log = SchemaLog(log, self._topic_id, in_thread)
        self._changing = asyncio.Lock()

    async def answer(self, requester: Requester, request: RestRequest) -> RestResponse:
        """Serves a registry request as the leader.

        Raises `ApiError`, with NOT_LEADER_OR_FOLLOWER if another broker may be the leader.
        """
        proof = self._keyed_log.proof(_ONLY) if self._topic.exists else None
        answer = await self._answer(requester, request)
        if proof is not None:
            await proof.wait()
        return answer

    async def _answer(self, requester: Requester, request: RestRequest) -> RestResponse:
        access = SubjectAccess(self._authorizer, requester)
        if is_quick(request) and self._topic.exists and self._log.is_current:
            answer = self._decide(request, access)
            body = await self._in_thread(lambda: answer.body) if answer.is_long else answer.body
            return RestResponse(answer.status, body)
        async with self._changing:
            return await self._change(request, access)

    async def _change(self, request: RestRequest, access: SubjectAccess) -> RestResponse:
        """Decides and writes a change, and retries if another registry has written in between."""
        for _ in range(_TRIES):
            if self._topic.exists:
                await self._log.catch_up()
            else:
                self._log.forget()
            self._log.state.leader_epoch = self._replicated_epoch()
            decide = partial(self._prepare, request, access)
            prepared: tuple[RestResponse, list[KeyValue]] = await self._in_thread(decide)
            answer, pairs = prepared
            if not pairs:
                return answer
            if link := topic_settings(self._quorum.image, self._topic.name).values.get(LINK):
                why = (
                    f"The schemas are mirrored from another cluster through the link {link!r}: change them on the "
                    "source cluster, or promote them."
                )
                return RestResponse(422, RestAnswer(422, {"error_code": 42205, "message": why}).body)
            if not self._topic.exists:
                await self._make_topic()
            elif await self._log.write(pairs):
                return answer
            else:
                await sleep(_PAUSE)
        raise ApiError(
            ErrorCode.REQUEST_TIMED_OUT, "another registry keeps writing to _schemas: only one registry may write to it"
        )

    def _prepare(self, request: RestRequest, access: SubjectAccess) -> tuple[RestResponse, list[KeyValue]]:
        """Returns the response and the records to write. All work on large schemas happens here, in a thread."""
        answer, state = self._decide(request, access), self._log.state
        pairs = [pair for record in answer.records for pair in state.to_store(record)]
        return RestResponse(answer.status, answer.body), pairs

    def _decide(self, request: RestRequest, access: SubjectAccess) -> RestAnswer:
        self._log.state.id_floor = schema_id_floor(self._quorum.image)
        return RegistryApi(self._log.state, self._quorum.image.cluster_id, __version__).answer(request, access)

    async def _make_topic(self) -> None:
        """Creates the schemas topic unless it exists. Raises `ApiError`."""
        try:
            await self._topic.make()
        except ApiError as refusal:
            if refusal.code is not ErrorCode.TOPIC_ALREADY_EXISTS:  # by another node just now
                raise

    def _replicated_epoch(self) -> int:
        """Returns the leader epoch, or 0 for a single replica, whose ids no other leader can have assigned."""
        topic = self._quorum.image.topics.get(self._topic.name)
        return 0 if topic is None or len(topic.partitions[_ONLY].replicas) == 1 else self._keyed_log.leader_epoch(_ONLY)

    def _topic_id(self) -> UUID | None:
        topic = self._quorum.image.topics.get(self._topic.name)
        return None if topic is None else topic.id
