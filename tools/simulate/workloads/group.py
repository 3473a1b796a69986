"""A consumer group whose members come, go and fall silent while its coordinators fail.

Raises `HistoryError` if a partition has two owners in a generation, if a member of an older generation may commit,
or if a committed offset is lost. At the end all members must form one group.

The members read nothing. The owner of a partition reads the committed offset and commits the next number.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Final, TypeVar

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
_DEPARTURES: Final = 0.03
"""Share of the heartbeats before which a member goes."""
R = TypeVar("R", bound=Response)


@dataclass
class CommitProgress:
    """Committed offset of one partition."""

    acknowledged: int = -1
    unknown: dict[int, int] = field(default_factory=dict)
    """Offsets that may be committed at any time, with the generation in which they were sent."""


class SimulatedGroup(Workload):
    """Common observations of a group's members."""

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
        self.newest = -1
        """Generation that a member was given its share in."""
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
        await self._run_until(f"{GROUP} is one group, and commits", lambda: self.together and self.commits > commits)

    def given(self, generation: int, member: str, partitions: list[int]) -> None:
        self.newest = max(self.newest, generation)
        for partition in partitions:
            owner = self.owners.setdefault((generation, partition), member)
            if owner != member:
                raise HistoryError(f"{GROUP}: {owner} and {member} own partition {partition} in {generation}")

    @property
    def together(self) -> bool:
        """Returns True if all members are in one generation and every partition has an owner."""
        owned = sorted(partition for member in self.members for partition in member.partitions)
        return len({member.generation for member in self.members}) == 1 and owned == list(range(self.partitions))


class _RefusedByCoordinator(Exception):
    """Raised when the coordinator refuses a request, so that the member has to join again."""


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
        self._instance = instance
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
                    if self._group.may_depart and self._runtime.rng.random() < _DEPARTURES:
                        await self._depart()
                        break
                    await self._beat()
                    for partition in list(self.partitions):
                        await self._work(partition)
            except _RefusedByCoordinator:
                self.partitions = []

    async def _ask(self, request: Request, expect: type[R], version: int) -> R | None:
        """Asks the coordinator. Returns None without an answer."""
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
                group_instance_id=self._instance,
                protocol_type="consumer",
                protocols=[JoinGroupRequestProtocol(name="range", metadata=b"")],
            )
            joined = await self._ask(request, JoinGroupResponse, 7)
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
        """Returns True if the member has its partitions now."""
        members = [each.member_id for each in joined.members]
        shares = [
            SyncGroupRequestAssignment(
                member_id=each, assignment=bytes(range(number, self._group.partitions, len(members)))
            )
            for number, each in enumerate(members)
        ]
        request = SyncGroupRequest(
            group_id=GROUP,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self._instance,
            protocol_type="consumer",
            protocol_name="range",
            assignments=shares,
        )
        synced = await self._ask(request, SyncGroupResponse, 5)
        if synced is None or synced.error_code:
            return False
        self.partitions = list(bytes(synced.assignment))
        self._group.given(self.generation, self._instance or self.member_id, self.partitions)
        return True

    async def _beat(self) -> None:
        request = HeartbeatRequest(
            group_id=GROUP,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self._instance,
        )
        self._obey(await self._ask(request, HeartbeatResponse, 3))

    def _obey(self, answer: Response | None) -> None:
        error = ErrorCode.NONE if answer is None else error_of(answer)
        if error in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID):
            self.member_id = ""
        if error is not ErrorCode.NONE:
            raise _RefusedByCoordinator

    async def _depart(self) -> None:
        """Leaves the group, with or without a request."""
        if self._runtime.rng.random() < 0.5:
            leaving = [MemberIdentity(member_id=self.member_id, group_instance_id=self._instance)]
            await self._ask(LeaveGroupRequest(group_id=GROUP, members=leaving), LeaveGroupResponse, 3)
        self.member_id, self.generation, self.partitions = "", -1, []

    # -- its work -------------------------------------------------------------------------------------------------

    async def _work(self, partition: int) -> None:
        """Raises `HistoryError`."""
        progress = self._group.progress[partition]
        found = await self._committed(partition, progress)
        if found is None:
            return
        wanted, fenced = found + 1, self.generation < self._group.newest
        progress.unknown[wanted] = self.generation
        self._group.journals[partition].sent(wanted)
        at = OffsetCommitRequestPartition(partition_index=partition, committed_offset=wanted)
        request = OffsetCommitRequest(
            group_id=GROUP,
            generation_id_or_member_epoch=self.generation,
            member_id=self.member_id,
            group_instance_id=self._instance,
            topics=[OffsetCommitRequestTopic(name=RECORDS, partitions=[at])],
        )
        answer = await self._ask(request, OffsetCommitResponse, 8)
        if answer is None:
            return
        if error_of(answer) is ErrorCode.NONE:
            if fenced:
                raise HistoryError(
                    f"{GROUP}: {self.member_id} may commit in generation {self.generation}, after {self._group.newest}"
                )
            self._group.commits += 1
            self._group.journals[partition].acknowledged(wanted, self._runtime.clock.monotonic())
            progress.acknowledged = max(progress.acknowledged, wanted)
            progress.unknown.pop(wanted, None)
        self._obey(answer)

    async def _committed(self, partition: int, progress: CommitProgress) -> int | None:
        """None if this member is not the one to go on from there."""
        before, generation = progress.acknowledged, self.generation
        asked = OffsetFetchRequestTopics(name=RECORDS, partition_indexes=[partition])
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=GROUP, topics=[asked])])
        answer = await self._ask(request, OffsetFetchResponse, 8)
        if answer is None or error_of(answer) is not ErrorCode.NONE or generation < self._group.newest:
            return None
        found = answer.groups[0].topics[0].partitions[0].committed_offset
        if found < before and found not in progress.unknown:
            raise HistoryError(f"{GROUP}: offset {before} was committed for partition {partition}, {found} is known")
        for offset in [each for each, sent_in in progress.unknown.items() if sent_in < generation]:
            del progress.unknown[offset]  # too late for them now
        return found
