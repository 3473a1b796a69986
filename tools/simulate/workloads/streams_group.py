"""A Kafka Streams application (KIP-1071) whose threads join, leave and time out while its coordinators fail.

Each thread runs the tasks that the coordinator assigns to it. A task starts at its committed offset and commits after
each record, but fetches no records. `tasks.py` has the checks.

At the end, all threads must have the same epoch, and each task must have a thread.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
)
from sprawl_protocol.messages.streams_groups import KeyValue, Subtopology, TaskIds, TopicInfo, Topology
from tools.history.ledger import HistoryError
from tools.simulate.clients import create, min_isr_setting
from tools.simulate.commits import CommitJournal
from tools.simulate.group_link import GroupLink, error_of
from tools.simulate.group_times import GroupTimes
from tools.simulate.losses import NamedLosses
from tools.simulate.paces import ClientPace
from tools.simulate.tasks import TaskHistory
from tools.simulate.workload import RECORDS, ClientStage, Workload

GROUP: Final = "wordcount"
_SUBTOPOLOGY: Final = "0"
_CHANGELOG: Final = f"{GROUP}-counts-changelog"
_THREADS: Final = 3
_PROCESSES: Final = 2
_LEAVING: Final = -1
_LEAVE_RATE: Final = 0.03
"""The probability that a thread leaves instead of sending a heartbeat."""
_FENCED: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH)
_RETRIABLE_ERRORS: Final = (ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.UNSTABLE_OFFSET_COMMIT)


def streams_settings(pace: ClientPace) -> dict[str, str]:
    """Returns the broker settings that this workload needs."""
    return {
        "group.streams.min.session.timeout.ms": "1000",
        "group.streams.session.timeout.ms": str(GroupTimes(pace.beats).session_ms),
        "group.streams.initial.rebalance.delay.ms": "500",
        "group.streams.num.standby.replicas": "1",
    }


class SimulatedStreams(Workload):
    name = "streams"
    share = 0.4
    needs = ("records",)
    is_steady = True

    def __init__(self, stage: ClientStage, group: str = GROUP) -> None:
        super().__init__(stage)
        self._group = group
        self._tasks = stage.partitions
        self._journals = [CommitJournal(group, RECORDS, task) for task in range(self._tasks)]
        self._begin_history()

    def _begin_history(self) -> None:
        self._history = TaskHistory(self._group, self._tasks)
        min_isr = min_isr_setting(self._stage.min_isr if self._stage.loses_replicas else None)
        settings = [KeyValue(key=key, value=value) for key, value in min_isr.items()]
        changelog = TopicInfo(name=_CHANGELOG, replication_factor=max(self._stage.replicas, 0), topic_configs=settings)
        counts = Subtopology(subtopology_id=_SUBTOPOLOGY, source_topics=[RECORDS], state_changelog_topics=[changelog])
        topology = Topology(subtopologies=[counts])
        self._threads = [
            _StreamThread(self._stage, self._group, topology, self._history, self._journals, number)
            for number in range(_THREADS)
        ]

    @property
    def acknowledged(self) -> int:
        return self._history.commits

    async def check(self, losses: NamedLosses) -> None:
        offsets = [await journal.check(self._links, losses) for journal in self._journals]
        if losses:
            self._stage.invariants.follow_repaired_cluster()
            await create(self._links, topic=_CHANGELOG, partitions=self._tasks, replicas=1, min_isr=1)  # if it is lost
            self._begin_history()
            for task, offset in enumerate(offsets):
                self._history.inherit(task, offset)
        for thread in self._threads:
            thread.may_depart = False
        commits = self.acknowledged
        await self._run_until("each task runs, and commits", lambda: self.is_stable and self.acknowledged > commits)

    @property
    def is_stable(self) -> bool:
        """Returns True if all threads are at one epoch and every task has a thread."""
        running = sorted(task for thread in self._threads for task in thread.positions)
        return len({thread.epoch for thread in self._threads}) == 1 and running == list(range(self._tasks))

    async def run(self) -> None:
        """Runs all threads until it is cancelled. Raises `HistoryError`."""
        async with asyncio.TaskGroup() as group:
            for thread in self._threads:
                group.create_task(thread.run())


class _StreamThread:
    def __init__(
        self,
        stage: ClientStage,
        group: str,
        topology: Topology,
        history: TaskHistory,
        journals: list[CommitJournal],
        number: int,
    ) -> None:
        self._runtime = stage.runtime
        self._group = group
        self._topology = topology
        self._coordinator = GroupLink(stage.links(), group)
        self._history = history
        self._journals = journals
        self._times = GroupTimes(stage.pace.beats)
        self._agreed_epoch = partial(stage.invariants.agreed_epoch, group)
        self._number = number
        self._incarnation = 0
        self._id = ""
        self.may_depart = True
        self.epoch = 0
        self.positions: dict[int, int | None] = {}
        """The next offset to process of each task, or None while the committed one is not known."""
        self._standby: list[TaskIds] = []
        self._reset_member_id()

    async def run(self) -> None:
        rng = self._runtime.rng
        while True:
            await asyncio.sleep(self._times.beat * (0.5 + rng.random()))
            if self.epoch and self.may_depart and rng.random() < _LEAVE_RATE:
                await self._leave()
                continue
            await self._send_heartbeat()
            await self._find_positions()
            await self._process()

    # -- membership -------------------------------------------------------------------------------------------------

    def _reset_member_id(self) -> None:
        """Becomes a new member without tasks."""
        self._incarnation += 1
        self._id = f"thread-{self._number}-{self._incarnation}"
        self._release_tasks()

    def _release_tasks(self) -> None:
        self.epoch, self.positions, self._standby = 0, {}, []
        self._history.holds(self._id, frozenset())

    async def _leave(self) -> None:
        """Leaves the group, either with a request or by letting the session expire."""
        if self._runtime.rng.random() < 0.5:
            await self._coordinator.ask(self._heartbeat_request(_LEAVING), StreamsGroupHeartbeatResponse, 1)
        self._release_tasks()
        self._reset_member_id()

    async def _send_heartbeat(self) -> None:
        """Sends a heartbeat, and applies the assignment in its response. Raises `HistoryError`."""
        sent_at, agreed = self._now(), self._agreed_epoch()
        answer = await self._coordinator.ask(self._heartbeat_request(self.epoch), StreamsGroupHeartbeatResponse, 1)
        if answer is None:
            return
        code = error_of(answer)
        if code in _FENCED:
            self._release_tasks()
            return
        if code is not ErrorCode.NONE:
            if not code.retriable:
                raise HistoryError(f"{self._group}: heartbeat refused: {code.name}: {answer.error_message}")
            return
        sure = agreed is not None and agreed == self._agreed_epoch()
        if sure:
            self._history.accepted(self._id, sent_at)
        self.epoch = answer.member_epoch
        if answer.active_tasks is None:
            return
        tasks = frozenset(task for each in answer.active_tasks for task in each.partitions)
        self._standby = answer.standby_tasks or []
        self.positions = {task: self.positions.get(task) for task in sorted(tasks)}
        self._history.holds(self._id, tasks)
        if sure:
            self._history.given(self._id, tasks, self._now())

    def _heartbeat_request(self, epoch: int) -> StreamsGroupHeartbeatRequest:
        active = TaskIds(subtopology_id=_SUBTOPOLOGY, partitions=list(self.positions))
        standby = [TaskIds(subtopology_id=each.subtopology_id, partitions=each.partitions) for each in self._standby]
        request = StreamsGroupHeartbeatRequest(
            group_id=self._group,
            member_id=self._id,
            member_epoch=epoch,
            active_tasks=[active] if self.positions else [],
            standby_tasks=standby,
            warmup_tasks=[],
        )
        if epoch == 0:
            request.topology, request.rebalance_timeout_ms = self._topology, self._times.rebalance_ms
            request.process_id = f"process-{self._number % _PROCESSES}"
        return request

    # -- its tasks --------------------------------------------------------------------------------------------------

    async def _find_positions(self) -> None:
        """Fetches the committed offsets of newly assigned tasks. Raises `HistoryError`."""
        new = [task for task, position in self.positions.items() if position is None]
        if not new:
            return
        agreed = self._agreed_epoch()
        topics = [OffsetFetchRequestTopics(name=RECORDS, partition_indexes=new)]
        wanted = OffsetFetchRequestGroup(
            group_id=self._group, member_id=self._id, member_epoch=self.epoch, topics=topics
        )
        answer = await self._coordinator.ask(OffsetFetchRequest(groups=[wanted]), OffsetFetchResponse, 9)
        if answer is None or self._handle_error(error_of(answer)) or agreed is None or agreed != self._agreed_epoch():
            return
        for each in answer.groups[0].topics[0].partitions:
            if not each.error_code:
                self._history.begins(self._id, each.partition_index, each.committed_offset)
                self.positions[each.partition_index] = max(each.committed_offset, 0)

    async def _process(self) -> None:
        """Processes one record of each task, and commits them. Raises `HistoryError`."""
        done = {task: position + 1 for task, position in self.positions.items() if position is not None}
        if not done:
            return
        self.positions.update(done)
        for task, offset in done.items():
            self._history.sends(self._id, task, offset)
            self._journals[task].sent(offset)
        partitions = [
            OffsetCommitRequestPartition(partition_index=task, committed_offset=offset) for task, offset in done.items()
        ]
        request = OffsetCommitRequest(
            group_id=self._group,
            generation_id_or_member_epoch=self.epoch,
            member_id=self._id,
            topics=[OffsetCommitRequestTopic(name=RECORDS, partitions=partitions)],
        )
        answer = await self._coordinator.ask(request, OffsetCommitResponse, 9)
        if answer is None or self._handle_error(error_of(answer)):
            return
        for task, offset in done.items():
            self._history.committed(self._id, task, offset)
            self._journals[task].acknowledged(offset, self._now())

    def _handle_error(self, code: ErrorCode) -> bool:
        """Returns True for an error, and releases all tasks if the member is fenced. Raises `HistoryError` if it is
        fatal.
        """
        if code in _FENCED:
            self._release_tasks()
        elif code is not ErrorCode.NONE and code not in _RETRIABLE_ERRORS and not code.retriable:
            raise HistoryError(f"{self._group}: offsets refused: {code.name}")
        return code is not ErrorCode.NONE

    def _now(self) -> float:
        return self._runtime.clock.monotonic()
