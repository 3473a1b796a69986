"""A consumer group whose members join, leave and time out while its coordinators fail.

Raises `HistoryError` if a partition has two owners in a generation, if a member of an older generation can commit, or
if a committed offset is lost. At the end, all members must be in one generation.

The members consume no records. The owner of a partition fetches the committed offset and commits the next number.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Final

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)
from tools.history.ledger import HistoryError
from tools.simulate.clients import PAUSE, ClientLinks
from tools.simulate.commits import CommitJournal
from tools.simulate.group_link import GroupLink, error_of
from tools.simulate.group_times import GroupTimes
from tools.simulate.losses import NamedLosses
from tools.simulate.workload import RECORDS, ClientStage, Workload, run_all
from tools.simulated_runtime import SimulatedRuntime

GROUP: Final = "workers"
_LEAVE_RATE: Final = 0.03
"""The probability that a member leaves instead of sending a heartbeat."""


@dataclass
class CommitProgress:
    """Committed offset of one partition."""

    acknowledged: int = -1
    unknown: dict[int, int] = field(default_factory=dict)
    """Commits without a response, which may take effect at any time, with the generation in which they were sent."""


class SimulatedGroup(Workload):
    """Runs the members of a classic consumer group, and records their assignments and commits."""

    name = "group"
    share = 0.5
    needs = ("records",)
    is_steady = True

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self.partitions = stage.partitions
        self.journals = [CommitJournal(GROUP, RECORDS, index) for index in range(stage.partitions)]
        self.commits = 0
        self.may_depart = True
        self._begin_history()

    def _begin_history(self) -> None:
        self.progress = [CommitProgress() for _ in range(self.partitions)]
        self.newest_generation = -1
        """The newest generation in which a member has received an assignment."""
        self.owners: dict[tuple[int, int], str] = {}
        """Owners by generation and partition."""
        times = GroupTimes(self._stage.pace.beats)
        self.members = [
            _Member(self, self._runtime, self._stage.links(), times, static) for static in (None, None, "last")
        ]

    @property
    def acknowledged(self) -> int:
        return self.commits

    async def run(self) -> None:
        await run_all(member.run() for member in self.members)

    async def check(self, losses: NamedLosses) -> None:
        for journal in self.journals:
            await journal.check(self._links, losses)
        if losses:
            self._begin_history()
        self.may_depart = False
        commits = self.commits
        await self._run_until(f"{GROUP} is one group, and commits", lambda: self.is_stable and self.commits > commits)

    def record_assignment(self, generation: int, member: str, partitions: list[int]) -> None:
        self.newest_generation = max(self.newest_generation, generation)
        for partition in partitions:
            owner = self.owners.setdefault((generation, partition), member)
            if owner != member:
                raise HistoryError(f"{GROUP}: {owner} and {member} own partition {partition} in {generation}")

    @property
    def is_stable(self) -> bool:
        """Returns True if all members are in one generation and every partition has an owner."""
        owned = sorted(partition for member in self.members for partition in member.partitions)
        return len({member.generation for member in self.members}) == 1 and owned == list(range(self.partitions))


class _RejoinRequiredError(Exception):
    """Raised when the coordinator rejects a request, so that the member must rejoin."""


class _Member:
    def __init__(
        self,
        group: SimulatedGroup,
        runtime: SimulatedRuntime,
        links: ClientLinks,
        times: GroupTimes,
        instance: str | None,
    ) -> None:
        self._group = group
        self._runtime = runtime
        self._times = times
        self._instance_id = instance
        self._coordinator = GroupLink(links, GROUP)
        self.member_id = ""
        self.generation = -1
        self.partitions: list[int] = []

    async def run(self) -> None:
        while True:
            try:
                await self._join()
                while True:
                    await asyncio.sleep(self._times.beat * (0.5 + self._runtime.rng.random()))
                    if self._group.may_depart and self._runtime.rng.random() < _LEAVE_RATE:
                        await self._leave()
                        break
                    await self._heartbeat()
                    for partition in list(self.partitions):
                        await self._commit_next(partition)
            except _RejoinRequiredError:
                self.partitions = []

    async def _request[R: Response](self, request: Request, expect: type[R], version: int) -> R | None:
        """Sends a request to the coordinator. Returns None if there is no response."""
        joins = isinstance(request, JoinGroupRequest | SyncGroupRequest)
        timeout = 2 * self._times.rebalance_ms / 1000 if joins else None
        return await self._coordinator.ask(request, expect, version, timeout)

    # -- being a member -------------------------------------------------------------------------------------------

    async def _join(self) -> None:
        while True:
            request = JoinGroupRequest(
                group_id=GROUP,
                session_timeout_ms=self._times.session_ms,
                rebalance_timeout_ms=self._times.rebalance_ms,
                member_id=self.member_id,
                group_instance_id=self._instance_id,
                protocol_type="consumer",
                protocols=[JoinGroupRequestProtocol(name="range", metadata=b"")],
            )
            joined = await self._request(request, JoinGroupResponse, 7)
            if joined is None:
                continue
            error = ErrorCode(joined.error_code)
            if error is ErrorCode.MEMBER_ID_REQUIRED:
                self.member_id = joined.member_id
            elif error is ErrorCode.NONE:
                self.member_id, self.generation = joined.member_id, joined.generation_id
                if await self._sync(joined):
                    return
            else:
                self.member_id = ""
                await asyncio.sleep(PAUSE)

    async def _sync(self, joined: JoinGroupResponse) -> bool:
        """Sends SyncGroup. Returns True if the member has received its assignment."""
        members = [each.member_id for each in joined.members]
        assignments_by_member = [
            SyncGroupRequestAssignment(
                member_id=each, assignment=bytes(range(number, self._group.partitions, len(members)))
            )
            for number, each in enumerate(members)
        ]
        request = SyncGroupRequest(
            group_id=GROUP,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self._instance_id,
            protocol_type="consumer",
            protocol_name="range",
            assignments=assignments_by_member,
        )
        synced = await self._request(request, SyncGroupResponse, 5)
        if synced is None or synced.error_code:
            return False
        self.partitions = list(bytes(synced.assignment))
        self._group.record_assignment(self.generation, self._instance_id or self.member_id, self.partitions)
        return True

    async def _heartbeat(self) -> None:
        request = HeartbeatRequest(
            group_id=GROUP,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self._instance_id,
        )
        self._rejoin_on_error(await self._request(request, HeartbeatResponse, 3))

    def _rejoin_on_error(self, answer: Response | None) -> None:
        error = ErrorCode.NONE if answer is None else error_of(answer)
        if error in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID):
            self.member_id = ""
        if error is not ErrorCode.NONE:
            raise _RejoinRequiredError

    async def _leave(self) -> None:
        """Leaves the group, either with LeaveGroup or by letting the session expire."""
        if self._runtime.rng.random() < 0.5:
            leaving = [MemberIdentity(member_id=self.member_id, group_instance_id=self._instance_id)]
            await self._request(LeaveGroupRequest(group_id=GROUP, members=leaving), LeaveGroupResponse, 3)
        self.member_id, self.generation, self.partitions = "", -1, []

    # -- its work -------------------------------------------------------------------------------------------------

    async def _commit_next(self, partition: int) -> None:
        """Commits the partition's next offset, and checks that the commit fails if the generation is stale."""
        progress = self._group.progress[partition]
        found = await self._fetch_committed(partition, progress)
        if found is None:
            return
        wanted, fenced = found + 1, self.generation < self._group.newest_generation
        progress.unknown[wanted] = self.generation
        self._group.journals[partition].sent(wanted)
        at = OffsetCommitRequestPartition(partition_index=partition, committed_offset=wanted)
        request = OffsetCommitRequest(
            group_id=GROUP,
            generation_id_or_member_epoch=self.generation,
            member_id=self.member_id,
            group_instance_id=self._instance_id,
            topics=[OffsetCommitRequestTopic(name=RECORDS, partitions=[at])],
        )
        answer = await self._request(request, OffsetCommitResponse, 8)
        if answer is None:
            return
        if error_of(answer) is ErrorCode.NONE:
            if fenced:
                raise HistoryError(
                    f"{GROUP}: {self.member_id} may commit in generation {self.generation}, "
                    f"after {self._group.newest_generation}"
                )
            self._group.commits += 1
            self._group.journals[partition].acknowledged(wanted, self._runtime.clock.monotonic())
            progress.acknowledged = max(progress.acknowledged, wanted)
            progress.unknown.pop(wanted, None)
        self._rejoin_on_error(answer)

    async def _fetch_committed(self, partition: int, progress: CommitProgress) -> int | None:
        """Fetches the committed offset, and checks that no commit is lost. Returns None on an error or a stale
        generation.
        """
        before, generation = progress.acknowledged, self.generation
        asked = OffsetFetchRequestTopics(name=RECORDS, partition_indexes=[partition])
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=GROUP, topics=[asked])])
        answer = await self._request(request, OffsetFetchResponse, 8)
        if answer is None or error_of(answer) is not ErrorCode.NONE or generation < self._group.newest_generation:
            return None
        found = answer.groups[0].topics[0].partitions[0].committed_offset
        if found < before and found not in progress.unknown:
            raise HistoryError(f"{GROUP}: offset {before} was committed for partition {partition}, {found} is known")
        for offset in [each for each, sent_in in progress.unknown.items() if sent_in < generation]:
            del progress.unknown[offset]  # its generation is fenced
        return found
