"""Fetch (API 1): sends records to consumers and replicas, and waits if there are too few.

A fetch reads every partition that is due in its session, up to the request's limits. It is answered at once if it finds
`min_bytes`, an error, or more than the limits let through. Otherwise it waits, without a task, for a change in any
partition of the session, or for `max_wait_ms` to pass, and reads on in those that changed. So neither a poll without
news nor a new record costs anything for idle partitions. A replica (another authenticated node) reads beyond the high
watermark, and its fetch offset tells the leader its progress.

Consumers may read from followers, up to the high watermark that the follower knows (KIP-392). Where
`replica.selector.class` asks for it, a leader sends consumers to a replica in their rack, and tells its followers of a
new high watermark at once.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Generator, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, cast

from msgspec import Struct

from sprawl.handlers.api import Access, ApiHandlers, api
from sprawl.handlers.leader_hints import LeaderHints
from sprawl.handlers.read_scheduler import PASS_BYTES, ReadScheduler
from sprawl.partitions.fetch_sessions import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    FetchSession,
    FetchSessions,
    Sessionless,
    Wanted,
)
from sprawl.partitions.partition import READ_COMMITTED, Partition
from sprawl.partitions.throttle import UNLIMITED, LeaderThrottle
from sprawl.quorum.requests import is_metadata_fetch
from sprawl.quorum.serving import QuorumService
from sprawl.routing.router import NearestReplica, Router
from sprawl.runtime import Clock, FilePart
from sprawl.runtime.turns import TURN
from sprawl.security.access import Authorizer, Operation, topic
from sprawl.storage.reading import LogPart, LogRead
from sprawl.storage.transactions import TransactionIndexEntry
from sprawl.wire.dispatch import Later, RequestContext, answer_of
from sprawl.wire.memory import MEMORY_SECONDS, AnswerMemory, AnswerRecords
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import AbortedTransaction as Aborted
from sprawl_protocol.messages import (
    EpochEndOffset,
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    PartitionData,
)
from sprawl_protocol.primitives import Buffer

_STORAGE_ERROR_SINCE: Final = 6
_TOPIC_IDS_SINCE: Final = 13
_REPLICA_STATE_SINCE: Final = 15
_ANY_REPLICA_SINCE: Final = 11
_MUCH: Final = 64 * 1024
"""Bytes that are worth sending as a part of a file, or waiting for memory."""
_NO_RECORDS: Final = b""
_Work = Callable[[], Awaitable[None]]
"""Something that must be awaited before a fetch goes on."""
_CHOICE_SECONDS: Final = 5.0
"""Time after which a consumer's replica is chosen anew, because the load of nodes changes without notice."""


class _Replica(NamedTuple):
    """The node that fetches, where it is one."""

    node_id: int
    broker_epoch: int


class _Records(Struct):
    """Records read from one partition. More are added while the fetch waits."""

    next_offset: int
    buffers: list[Buffer | FilePart] = []
    size: int = 0
    aborted: dict[int, Aborted] | None = None
    """Aborted transactions for a read_committed consumer, by the offsets of their markers."""

    def add_aborted(self, transactions: Iterable[TransactionIndexEntry]) -> None:
        for entry in transactions:
            if self.aborted is None:
                self.aborted = {}
            self.aborted[entry.last_offset] = Aborted(producer_id=entry.producer_id, first_offset=entry.first_offset)

    def as_one(self) -> Buffer:
        """Returns all records as one buffer. A single part of a file is not read: the connection sends it."""
        if len(self.buffers) == 1:
            return cast("Buffer", self.buffers[0])
        return b"".join(each if isinstance(each, Buffer) else each.read() for each in self.buffers)


class _Fetch(Struct):
    """One fetch request, and what was found for it so far."""

    context: RequestContext
    request: FetchRequest
    session: FetchSession
    replica: _Replica | None
    deadline: float
    room: int
    memory: AnswerRecords
    """Counts the bytes that were read. Parts of files are left out, and take no time to read."""
    lender: Sessionless | None
    """Gets the session back, if it has lent it."""
    is_read_committed: bool
    verdicts: dict[Wanted, PartitionData] = {}
    """Errors, and other answers in place of records."""
    records: dict[Wanted, _Records] = {}
    is_first_look: bool = True
    has_awaited: bool = False
    """True if partitions may have changed since they were looked at."""
    found_bytes: int = 0
    gives_way_from: int = 0
    """`found_bytes` from which on producers are let by again: many small partitions do so together."""
    settled: bool = False
    """An error or a diverged epoch was found: the client must hear of it at once."""
    full: bool = False
    """There are records that the limits keep back: waiting would not bring them."""
    fetches_cold: bool = False
    """Something is read from the cloud tier."""
    behind: bool = False
    """True if the response is full and there are more records. The reader is catching up then."""
    waited_in_vain: bool = False
    """The cloud tier did not answer in time, or no memory was free."""

    @property
    def is_enough(self) -> bool:
        return self.settled or self.full or self.room <= 0 or self.found_bytes >= self.request.min_bytes


class FetchHandlers(ApiHandlers):
    def __init__(
        self,
        router: Router,
        sessions: FetchSessions,
        authorizer: Authorizer,
        clock: Clock,
        max_response_bytes: int,
        quorum: QuorumService | None = None,
        *,
        nearest: NearestReplica | None = None,
        hints: LeaderHints | None = None,
        throttle: LeaderThrottle | None = None,
        read_scheduler: ReadScheduler | None = None,
        certain: Callable[[], bool] = lambda: True,
        memory: AnswerMemory | None = None,
    ) -> None:
        """`quorum` answers fetches of the metadata; `nearest` chooses among replicas for consumers; `hints` names the
        new leader; `throttle` slows the copies of new replicas; `read_scheduler` lets producers go before cold reads;
        `certain`: whether no other node can lead this node's partitions yet; `memory` limits unsent answers."""
        self._router = router
        self._sessions = sessions
        self._authorizer = authorizer
        self._clock = clock
        self._max_response_bytes = max_response_bytes
        self._quorum = quorum
        self._nearest = nearest
        self._hints = hints
        self._throttle = throttle
        self._read_scheduler = read_scheduler or ReadScheduler()
        self._certain = certain
        self._memory = memory or AnswerMemory(4 * max_response_bytes)

    @api(ApiKey.FETCH, access=Access.PER_ITEM)
    def fetch(self, context: RequestContext, request: FetchRequest) -> FetchResponse | Awaitable[FetchResponse] | Later:
        replica = _replica(context, request)
        if replica is not None and is_metadata_fetch(request) and self._quorum is not None:
            return self._quorum.fetch(request)
        now = self._clock.monotonic()
        lender = _sessionless_of(context, request)
        if lender is None:
            session = self.session_of(context, request, replica)
        else:
            session = lender.lend(request, by_topic_id=context.api_version >= _TOPIC_IDS_SINCE, now=now)
        if replica is not None:
            session.agree_on(replica.broker_epoch)
        deadline = now + max(request.max_wait_ms, 0) / 1000 if session.partitions else now
        room = min(request.max_bytes, self._max_response_bytes)
        is_read_committed = replica is None and request.isolation_level == READ_COMMITTED
        memory = AnswerRecords(self._memory)
        fetch = _Fetch(context, request, session, replica, deadline, room, memory, lender, is_read_committed)
        found = self.proceed(fetch, is_last=now >= deadline)
        if found is not None:
            return found
        self._listen(fetch)
        return _WaitingFetch(self, fetch, deadline - now)

    def session_of(
        self, context: RequestContext, request: FetchRequest, replica: _Replica | None = None
    ) -> FetchSession:
        """Returns the session with the partitions that a request wants. Raises `ApiError`."""
        by_topic_id = context.api_version >= _TOPIC_IDS_SINCE
        node_id = None if replica is None else replica.node_id
        return self._sessions.of(request, by_topic_id=by_topic_id, now=self._clock.monotonic(), replica=node_id)

    def has(self, context: RequestContext, request: FetchRequest, wanted: Wanted) -> bool:
        """Returns whether this node is an in-sync follower with committed records at that offset. A consumer may get
        them without asking the leader."""
        if context.api_version < _ANY_REPLICA_SINCE:
            return False
        try:
            partition = self._partition(context, wanted, None)
            partition.check_epoch(wanted.leader_epoch)
        except ApiError:
            return False
        begins, ends = partition.log.log_start_offset, partition.readable_until(request.isolation_level)
        return not partition.leading and partition.replica.in_isr and begins <= wanted.offset < ends

    # -- answering and waiting ------------------------------------------------------------------------------------

    def _listen(self, fetch: _Fetch) -> None:
        for wanted in fetch.session.due:
            if wanted.partition is not None:
                wanted.listen(wanted.partition.watchers)

    def proceed(self, fetch: _Fetch, *, is_last: bool) -> FetchResponse | Awaitable[FetchResponse] | None:
        """Continues to read. Returns None if the fetch must wait for more records, but never if `is_last`."""
        looking = self._look(fetch)
        work = next(looking, None)
        if work is not None:
            return self._read_on(fetch, looking, work)
        return self._finish(fetch) if is_last or fetch.is_enough else None

    async def _read_on(self, fetch: _Fetch, looking: Generator[_Work, None, None], work: _Work) -> FetchResponse:
        """Goes on where records come from a disk or the cloud tier, or where others must have their turn."""
        session, news = fetch.session, asyncio.Event()
        fetch.has_awaited = True
        try:
            await work()
            while True:
                for more in looking:
                    await more()
                left = fetch.deadline - self._clock.monotonic()
                # The tier is not asked twice for one request.
                if fetch.is_enough or fetch.waited_in_vain or left <= 0:
                    return cast("FetchResponse", await answer_of(self._finish(fetch)))
                if session.news == news.set:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(left):
                            await news.wait()
                else:  # partitions may have grown since they were looked at
                    session.news = news.set
                    self._listen(fetch)
                news.clear()
                looking = self._look(fetch)
        finally:
            if session.news == news.set:
                session.news = None
            session.end_request()

    def _finish(self, fetch: _Fetch) -> FetchResponse | Awaitable[FetchResponse]:
        response = self._response(fetch)
        return self._in_turn(response) if fetch.behind and fetch.replica is None else response

    async def _in_turn(self, response: FetchResponse) -> FetchResponse:
        """Lets producers go first, because to send old records takes as long as to read them."""
        await self._read_scheduler.reader_may()
        return response

    def _response(self, fetch: _Fetch) -> FetchResponse:
        session = fetch.session
        is_full = fetch.request.session_epoch <= INITIAL_EPOCH
        named = tuple(session.partitions.values() if is_full else session.due)
        answers = [(wanted, fetch.verdicts.get(wanted) or self._answer(fetch, wanted)) for wanted in named]
        response = response_of(session, answers, is_full=is_full)
        if fetch.lender is not None and not fetch.has_awaited:
            fetch.lender.take_back(session)
        else:
            session.end_request()
        if self._hints is not None and fetch.settled:
            self._hints.add_to_fetch(fetch.context, response)
        return response

    def _answer(self, fetch: _Fetch, wanted: Wanted) -> PartitionData:
        """Returns the state of a partition, with the records that were read."""
        answer = _state_of(wanted, fetch)
        partition, records = wanted.partition, fetch.records.get(wanted)
        if partition is None:
            return answer
        if records is None:
            end_is_unknown = fetch.replica is None and not partition.replica.established and partition.leading
            if end_is_unknown and wanted.offset >= partition.readable_until(fetch.request.isolation_level):
                # Later records may be committed. The consumer must retry, not take this offset for the end.
                answer.error_code = int(ErrorCode.NOT_LEADER_OR_FOLLOWER)
                answer.high_watermark = answer.last_stable_offset = -1
            return answer
        answer.records = records.as_one()
        if records.aborted:
            answer.aborted_transactions = list(records.aborted.values())
        if fetch.replica is not None:
            partition.gave(records.size, fetch.replica.node_id)
            return answer
        partition.gave(records.size, None)
        if records.next_offset == answer.high_watermark and not fetch.has_awaited and self._nearest is None:
            fetch.session.is_sent(wanted, partition.watchers, records.next_offset)
        return answer

    # -- looking at partitions ------------------------------------------------------------------------------------

    def _look(self, fetch: _Fetch) -> Generator[_Work, None, None]:
        """Reads the partitions that are due. Yields work that must be awaited before it goes on."""
        if fetch.replica is None:
            fetch.session.agree_on(self._terms_of(fetch))
        memory = fetch.memory
        turn_ends = memory.size + PASS_BYTES
        for count, wanted in enumerate(tuple(fetch.session.due), 1):
            if memory.size >= turn_ends or count % TURN == 0:
                turn_ends = memory.size + PASS_BYTES
                yield partial(sleep, 0)  # thousands of partitions take a while: others come in between
                if not fetch.session.partitions:
                    return  # a later session of the client has replaced it
            try:
                if fetch.replica is None:
                    work = self._look_for_consumer(fetch, wanted)
                else:
                    work = self._look_for_replica(fetch, wanted, fetch.replica)
            except ApiError as error:
                self._refuse(fetch, wanted, error)
            else:
                if work is not None:
                    yield work
        fetch.is_first_look = False

    def _terms_of(self, fetch: _Fetch) -> object:
        """Returns all that a consumer's answers depend on, beside its partitions. Any client may name any session."""
        context, request = fetch.context, fetch.request
        chooses = self._nearest is not None and request.rack_id
        choice = int(self._clock.monotonic() / _CHOICE_SECONDS) if chooses else 0
        client = context.principal, context.principal.groups, context.client_host
        return request.isolation_level, self._authorizer.version, client, choice

    def _refuse(self, fetch: _Fetch, wanted: Wanted, error: ApiError) -> None:
        """Answers with an error. Two errors become NOT_LEADER_OR_FOLLOWER, so that the client asks the leader again:

        - OFFSET_OUT_OF_RANGE of a former leader, which may lack the newest offsets. The consumer would reset its
          position.
        - KAFKA_STORAGE_ERROR for old clients, which do not retry it.
        """
        code, version = error.code, fetch.context.api_version
        if (code is ErrorCode.OFFSET_OUT_OF_RANGE and fetch.replica is None and not self._certain()) or (
            code is ErrorCode.KAFKA_STORAGE_ERROR and version < _STORAGE_ERROR_SINCE
        ):
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        if code is ErrorCode.OFFSET_OUT_OF_RANGE and fetch.replica is None and wanted.partition is not None:
            client, host = fetch.context.client_id, fetch.context.client_host
            wanted.partition.readers.refused(client, host, wanted.offset)
        verdict = self._give_verdict(fetch, wanted)
        verdict.error_code = int(code)
        verdict.high_watermark = -1

    def _give_verdict(self, fetch: _Fetch, wanted: Wanted) -> PartitionData:
        """Returns an answer without records, which ends the fetch."""
        fetch.settled = True
        fetch.records.pop(wanted, None)
        verdict = fetch.verdicts[wanted] = _state_of(wanted, fetch)
        return verdict

    def _look_for_replica(self, fetch: _Fetch, wanted: Wanted, replica: _Replica) -> _Work | None:
        """Raises `ApiError`."""
        partition = wanted.partition
        if partition is None or not partition.leading:
            partition = self._partition(fetch.context, wanted, replica)
        partition.check_epoch(wanted.leader_epoch)
        log, offset, in_session = partition.log, wanted.offset, fetch.session.id != NO_SESSION
        if log.damaged is not None:
            partition.replica.refuse_if_damaged()
        until = log.servable_offset
        if offset != until and log.log_start_offset <= offset < log.local_start_offset:
            raise ApiError(
                ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE,
                f"{partition}: offset {offset} is in the cloud tier; replicas can fetch from offset "
                f"{log.local_start_offset} on",
            )
        if fetch.is_first_look:
            if wanted.last_fetched_epoch >= 0 and self._diverged(fetch, wanted, partition):
                return None
            if log.log_start_offset <= offset <= log.log_end_offset:
                partition.replica.fetched_by(replica.node_id, replica.broker_epoch, offset, wanted.start)
                until = log.servable_offset  # an answered producer may have appended its next records at once
            wanted.appended, wanted.committed = True, self._nearest is not None
        if in_session and log.log_start_offset != wanted.told_log_start:
            fetch.settled = True  # the client that deleted records waits for it
        if in_session and self._nearest is not None and partition.high_watermark != wanted.told_high_watermark:
            fetch.settled = True
        if offset == until:
            if in_session and _knows_all(wanted, partition):
                wanted.follower = partition.replica.has_everything(replica.node_id, fetch.session.latest_fetch)
                if wanted.follower is not None:
                    fetch.session.is_known(wanted, partition.watchers)
            return None
        allowed = UNLIMITED if self._throttle is None else self._throttle.room(partition, replica.node_id)
        if not allowed or (allowed == UNLIMITED and self._read_newest(fetch, wanted, partition, until)):
            return None
        return self._read(fetch, wanted, partition, until, min(fetch.room, allowed))

    def _look_for_consumer(self, fetch: _Fetch, wanted: Wanted) -> _Work | None:
        """Raises `ApiError`."""
        request, partition = fetch.request, wanted.partition
        if partition is None or partition.replica.insync is None or wanted.authorized_on is not fetch.session.terms:
            partition = self._authorized_partition(fetch, wanted)
        partition.check_epoch(wanted.leader_epoch)
        if wanted.last_fetched_epoch >= 0 and self._diverged(fetch, wanted, partition):
            return None
        if self._nearest is not None and partition.leading and fetch.context.api_version >= _ANY_REPLICA_SINCE:
            chosen = self._nearest.of(partition, request.rack_id, wanted.offset)
            if chosen is not None:
                self._give_verdict(fetch, wanted).preferred_read_replica = chosen
                return None
        until = partition.readable_until(request.isolation_level)
        if until <= wanted.offset <= partition.log.log_end_offset:  # perhaps there, and not committed yet
            if until == wanted.offset and (fetch.session.id == NO_SESSION or _knows_all(wanted, partition)):
                fetch.session.is_known(wanted, partition.watchers)
            return None
        if self._read_newest(fetch, wanted, partition, until):
            return None
        return self._read(fetch, wanted, partition, until, fetch.room)

    def _authorized_partition(self, fetch: _Fetch, wanted: Wanted) -> Partition:
        """Finds a partition for a consumer. Later looks reuse the result while this node leads. Raises `ApiError`."""
        context = fetch.context
        wanted.partition = wanted.authorized_on = None  # a refusal tells nothing of it
        name = self._router.topic_name(wanted.topic, wanted.topic_id)
        if name and not self._authorizer.authorize(context, Operation.READ, topic(name)):
            raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} may not read {name}")
        partition = self._partition(context, wanted, None)
        wanted.authorized_on = fetch.session.terms
        partition.readers.began(context.connection_id, wanted.offset)
        return partition

    def _diverged(self, fetch: _Fetch, wanted: Wanted, partition: Partition) -> bool:
        """Tells a reader where to truncate, if its last epoch ends earlier in this log (KIP-595).

        Raises `ApiError` if the reader's epoch is newer than all epochs of this log, because its offset does not exist
        here. A follower may lag behind the leader from which the consumer has read."""
        epoch, end_offset = partition.whole_log.epoch_end(wanted.last_fetched_epoch)
        if epoch < 0:
            raise ApiError(
                ErrorCode.OFFSET_OUT_OF_RANGE if partition.leading else ErrorCode.OFFSET_NOT_AVAILABLE,
                f"{partition}: this leader does not know leader epoch {wanted.last_fetched_epoch} of the last fetch",
            )
        if epoch == wanted.last_fetched_epoch and end_offset >= wanted.offset:
            return False
        self._give_verdict(fetch, wanted).diverging_epoch = EpochEndOffset(epoch=epoch, end_offset=end_offset)
        return True

    def _partition(self, context: RequestContext, wanted: Wanted, replica: _Replica | None) -> Partition:
        """Raises `ApiError`."""
        wanted.partition = None
        if replica is None and context.api_version >= _ANY_REPLICA_SINCE:
            mends = context.peer is not None and not context.passed_on  # another node, for itself
            found = self._router.replica(wanted.topic, wanted.topic_id, wanted.index, whole=not mends)
        else:
            found = self._router.find(wanted.topic, wanted.topic_id, wanted.index)
        wanted.partition = found
        return found

    # -- reading --------------------------------------------------------------------------------------------------

    def _read_newest(self, fetch: _Fetch, wanted: Wanted, partition: Partition, until: int) -> bool:
        """Adds the few new records of a reader that keeps up. Returns False for all other reads."""
        newest = partition.read_newest(wanted.offset, until)
        if newest is None or wanted in fetch.records:
            return False
        size = len(newest)
        if size > fetch.room or size > wanted.max_bytes or size > _MUCH or size > self._memory.room:
            return False
        records = fetch.records[wanted] = _Records(until, [newest], size)
        if fetch.is_read_committed:
            records.add_aborted(partition.log.aborted_transactions(wanted.offset, until))
        fetch.found_bytes += size
        fetch.room -= size
        fetch.memory.add(size)
        return True

    def _read(self, fetch: _Fetch, wanted: Wanted, partition: Partition, until: int, room: int) -> _Work | None:
        """Adds records of one partition. Returns the work that is left if it must wait. Raises `ApiError`."""
        replica, records = fetch.replica, fetch.records.get(wanted) or _Records(wanted.offset)
        if records.next_offset == until:
            return None
        minimum_one = fetch.found_bytes == 0
        limit = room = min(room, wanted.max_bytes - records.size)
        committed = fetch.is_read_committed
        scarce = False
        if replica is None:
            if room > 0 or minimum_one:
                part = self._part_now(fetch, partition, records.next_offset, room, until, committed, minimum_one)
                if part is not None and part.size:
                    self._note(fetch, wanted, records, part, until)
                    return None
            room, scarce = min(room, self._memory.room), self._memory.exhausted
        if room <= 0 and not minimum_one:
            fetch.full = True
            return None
        # Followers never wait, because producers may wait for their fetch.
        gives_way = replica is None and room >= _MUCH and fetch.found_bytes >= fetch.gives_way_from
        if gives_way and not partition.log.reader.in_memory(records.next_offset):
            fetch.gives_way_from = fetch.found_bytes + PASS_BYTES
            return partial(self._read_slowly, fetch, wanted, partition, until, room, gives_way=True)
        if scarce:  # small batches are always sent
            read = partition.read_now(records.next_offset, min(limit, _MUCH), until, False, committed)
        else:
            read = partition.read_now(records.next_offset, room, until, minimum_one, committed)
        if read is None or (scarce and not read.size and read.next_offset == records.next_offset):
            return partial(self._read_slowly, fetch, wanted, partition, until, room, gives_way=False)
        self._note(fetch, wanted, records, read, until)
        return None

    def _part_now(
        self,
        fetch: _Fetch,
        partition: Partition,
        offset: int,
        room: int,
        until: int,
        committed: bool,
        minimum_one: bool,
    ) -> LogPart | LogRead | None:
        """Returns records as a part of their file, if the connection can send files and the part is large enough.

        While memory is short, more fetches get files, because a file takes no memory. Raises `ApiError`."""
        connection, short = fetch.context.connection, self._memory.short
        if connection is None or connection.takes_files is None:
            return None
        if not short and (room < _MUCH or connection.certificate_hash):
            return None  # to encrypt records from memory takes less time
        part = partition.part_now(offset, room, until, minimum_one, committed, verify=short and minimum_one)
        return None if isinstance(part, LogPart) and not connection.takes_files() else part

    async def _read_slowly(
        self, fetch: _Fetch, wanted: Wanted, partition: Partition, until: int, room: int, *, gives_way: bool
    ) -> None:
        """Reads old records, from a disk or the cloud tier if necessary, and large ones that must wait for memory. With
        `gives_way`, producers go first."""
        records, minimum_one = fetch.records.get(wanted) or _Records(wanted.offset), fetch.found_bytes == 0
        is_replica = fetch.replica is not None
        committed = fetch.is_read_committed
        try:
            if gives_way:
                await self._read_scheduler.reader_may()
            read: LogRead | LogPart | None = None
            if is_replica or not self._memory.exhausted:
                read = partition.read_now(records.next_offset, room, until, minimum_one, committed)
            if read is None:
                cold = partition.whole_log.is_cold(records.next_offset)
                if cold and fetch.waited_in_vain:
                    return  # wait for the tier only once; the client requests the rest again
                if cold and not fetch.fetches_cold:
                    fetch.fetches_cold = True
                    self._expect(fetch)
                largest = partition.log.config.max_message_bytes if minimum_one else 0
                if not is_replica and not await fetch.memory.reserve(max(room, largest), MEMORY_SECONDS):
                    fetch.waited_in_vain = True
                    return
                read = await partition.read(records.next_offset, room, until, minimum_one, committed)
                fetch.waited_in_vain = fetch.waited_in_vain or (cold and read.next_offset <= records.next_offset)
                if not is_replica and read.size >= _MUCH and self._memory.short and _takes_files(fetch.context):
                    read = await partition.whole_log.as_part(read)
                if gives_way:
                    await self._read_scheduler.reader_may()
            self._note(fetch, wanted, records, read, until)
        except ApiError as error:
            self._refuse(fetch, wanted, error)
        finally:
            fetch.memory.end_reservation()

    def _note(self, fetch: _Fetch, wanted: Wanted, records: _Records, read: LogRead | LogPart, until: int) -> None:
        """Adds what was read from one partition."""
        size = read.size
        if read.next_offset > records.next_offset:  # also behind a gap without records
            fetch.records[wanted] = records
            records.buffers += read.buffers
            if read.aborted:
                records.add_aborted(read.aborted)
            records.next_offset = min(read.next_offset, until)
            records.size += size
        fetch.found_bytes += size
        if read.next_offset < until:
            fetch.behind = fetch.behind or size >= _MUCH
            fetch.full = fetch.full or fetch.found_bytes > 0
        if isinstance(read, LogRead):
            fetch.memory.add(size)
        fetch.room -= size
        if fetch.replica is not None and self._throttle is not None and wanted.partition is not None:
            self._throttle.gave(wanted.partition, fetch.replica.node_id, size)

    def _expect(self, fetch: _Fetch) -> None:
        """All that is wanted from the cloud tier is fetched at once, not one partition after the other."""
        for wanted in fetch.session.due:
            try:
                self._partition(fetch.context, wanted, None).whole_log.expect(wanted.offset, wanted.max_bytes)
            except ApiError:
                continue  # the round comes to it


class _WaitingFetch(Later):
    """A fetch that waits for a change in its partitions. It needs no task, as most polls end without news."""

    __slots__ = ("_fetch", "_handlers", "_is_woken", "_timer")

    def __init__(self, handlers: FetchHandlers, fetch: _Fetch, seconds: float) -> None:
        super().__init__()
        self._handlers = handlers
        self._fetch: _Fetch | None = fetch
        self._is_woken = False
        fetch.session.news = self._wake
        self._timer = asyncio.get_running_loop().call_later(seconds, self._go_on, True)

    def _wake(self) -> None:
        """Reads in the next turn of the event loop, when all changes of this one are known."""
        if not self._is_woken:
            self._is_woken = True
            asyncio.get_running_loop().call_soon(self._go_on)

    def _go_on(self, is_last: bool = False) -> None:
        fetch = self._fetch
        if fetch is None:
            return
        self._is_woken = False
        try:
            found: Any = self._handlers.proceed(fetch, is_last=is_last)
        except Exception as problem:  # noqa: BLE001 - the connection logs it
            found = _failed(problem)
        if found is not None:
            self._end(fetch)
            self.settle(found)

    def cancel(self) -> None:
        fetch = self._fetch
        if fetch is not None:
            self._end(fetch)
            fetch.session.end_request()

    def _end(self, fetch: _Fetch) -> None:
        self._timer.cancel()
        self._fetch = None
        if fetch.session.news == self._wake:
            fetch.session.news = None


async def _failed(problem: Exception) -> FetchResponse:
    raise problem


def _replica(context: RequestContext, request: FetchRequest) -> _Replica | None:
    """Raises `ApiError` if a client claims to be a replica, or a node claims another node's id."""
    node_id = request.replica_id if context.api_version < _REPLICA_STATE_SINCE else request.replica_state.replica_id
    if node_id < 0:
        return None
    if context.peer is None or context.peer.node_id != node_id:
        raise ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"this connection does not belong to replica {node_id}")
    return _Replica(node_id, request.replica_state.replica_epoch)


def _sessionless_of(context: RequestContext, request: FetchRequest) -> Sessionless | None:
    """Returns None unless a client that is connected to this node fetches without a session."""
    if request.session_epoch != FINAL_EPOCH or request.session_id != NO_SESSION:
        return None
    connection = context.connection
    if connection is None or context.passed_on or context.peer is not None:
        return None
    if not isinstance(connection.consumer, Sessionless):
        connection.consumer = Sessionless()
        connection.when_closed(connection.consumer.close)
    return connection.consumer


def _takes_files(context: RequestContext) -> bool:
    takes = None if context.connection is None else context.connection.takes_files
    return takes is not None and takes()


def _knows_all(wanted: Wanted, partition: Partition) -> bool:
    """Returns True if the last answer has told the client the present state of the partition."""
    return (
        partition.replica.high_watermark == wanted.told_high_watermark
        and partition.log.log_start_offset == wanted.told_log_start
        and not wanted.told_error
    )


def _state_of(wanted: Wanted, fetch: _Fetch) -> PartitionData:
    """Returns an answer without records."""
    partition = wanted.partition
    if partition is None:
        return PartitionData(partition_index=wanted.index, records=_NO_RECORDS)
    log, high_watermark = partition.log, partition.replica.high_watermark
    return PartitionData(
        partition_index=wanted.index,
        high_watermark=high_watermark,
        last_stable_offset=log.last_stable_offset(high_watermark) if fetch.replica is None else -1,
        log_start_offset=log.log_start_offset,
        records=_NO_RECORDS,
    )


def response_of(
    session: FetchSession, answers: Iterable[tuple[Wanted, PartitionData]], *, is_full: bool
) -> FetchResponse:
    """Notes the answers for partitions in their session. Unless `is_full`, leaves out those without news."""
    response = FetchResponse(session_id=session.id)
    in_session = session.id != NO_SESSION
    current: FetchableTopicResponse | None = None
    for wanted, answer in answers:
        if in_session:
            if not _note_told(wanted, answer) and not is_full:
                continue
            if answer.records:
                session.had_news(wanted)
        if current is None or (current.topic, current.topic_id) != (wanted.topic, wanted.topic_id):
            current = FetchableTopicResponse(topic=wanted.topic, topic_id=wanted.topic_id)
            response.responses.append(current)
        current.partitions.append(answer)
    return response


def _note_told(wanted: Wanted, answer: PartitionData) -> bool:
    """Stores the answer in the session. Returns True if it has news for the client."""
    news = (
        bool(answer.records)
        or answer.error_code != 0
        or answer.diverging_epoch.epoch >= 0
        or answer.preferred_read_replica >= 0
        or answer.high_watermark != wanted.told_high_watermark
        or answer.log_start_offset != wanted.told_log_start
        or wanted.told_error != 0
    )
    wanted.told_high_watermark = answer.high_watermark
    wanted.told_log_start = answer.log_start_offset
    wanted.told_error = answer.error_code
    return news
