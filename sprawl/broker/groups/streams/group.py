"""Handles the heartbeats of a streams group without I/O, following Kafka's `GroupMetadataManager`.

`membership.py` changes members and their tasks. If an application's topics are missing or inconsistent, it has no
tasks, and the responses to its members report the problem (`topic_plan.py`).

Each decision is a list of records that is applied to the state immediately. Callers must therefore decide on a `draft`
of the group, and keep the draft once its records are written.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from sprawl.broker.groups.consumer.members import JOINING, LEAVING, LEAVING_FOR_A_WHILE, MemberState
from sprawl.broker.groups.deadlines import Alarm, DeadlineKind
from sprawl.broker.groups.membership import check_commit_epoch, is_for_members
from sprawl.broker.groups.modern_group import ModernGroup
from sprawl.broker.groups.offsets import TopicNamePartition
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.streams.members import StreamsHeartbeat, StreamsHeartbeatAnswer, StreamsMemberDetails
from sprawl.broker.groups.streams.membership import StreamsMembership
from sprawl.broker.groups.streams.records import StreamsCurrentRecord, StreamsTopologyRecord
from sprawl.broker.groups.streams.state import StreamsGroupState
from sprawl.broker.groups.streams.topic_plan import StatusDetail, StreamsStatus, check_topology
from sprawl.broker.groups.streams.topology import CurrentTasks
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode

_WAITING_INTERVAL_MS: Final = 1_000
"""Time between two heartbeats of a member that waits for tasks. The usual 5 s would be added to each rebalance."""


class StreamsGroup(ModernGroup[StreamsGroupState, StreamsMembership]):
    group_type = "streams"
    state_type, membership_type = StreamsGroupState, StreamsMembership

    def restored(self, now: Instant, image: MetadataImage) -> None:
        super().restored(now, image)
        # Members cache endpoints by the previous coordinator's epoch, so this epoch must differ.
        self.membership.sessions.endpoints_epoch = now.wall_ms // 1000 % 2**30
        for member_id in self.state.members:
            self.membership.expect_revocation(member_id, now)

    # Heartbeats

    def quiet_answer(self, beat: StreamsHeartbeat, now: Instant, image: MetadataImage) -> StreamsHeartbeatAnswer | None:
        """Returns the response to a heartbeat that changes nothing, or None if `heartbeat` has to decide on it."""
        membership = self.membership
        membership.config.follow(image)
        state, known = self.state, self.state.members.get(beat.member_id)
        current = state.current_of(beat.member_id)
        settled = (
            beat.epoch == current.epoch == state.target_epoch == state.epoch
            and current.state is MemberState.STABLE
            and membership.has_seen(image)
            and membership.topic_plan.problem is None
            and membership.settings.of_assignments == state.stored_epoch.assignment_settings
        )
        if not settled or known is None or _merged(known, beat) != known or beat.shuts_down:
            return None
        if beat.owned is not None and beat.owned != current.assigned:
            return None
        if beat.instance_id is not None and state.member_of_instance(beat.instance_id) != beat.member_id:
            return None
        self._observe_reports(beat)
        membership.expect_heartbeat(beat.member_id, now)
        return self._answer(beat, current, current, now, image)

    def heartbeat(self, beat: StreamsHeartbeat, now: Instant, image: MetadataImage) -> StreamsHeartbeatAnswer:
        """Handles a StreamsGroupHeartbeat. Raises `ApiError` before changing any state."""
        membership, member_id = self.membership, beat.member_id
        membership.config.follow(image)
        if beat.epoch in (LEAVING, LEAVING_FOR_A_WHILE):
            return self._leave(beat, image)
        self._check_member(beat)
        self._take_topology(beat)
        membership.must_have_tasks(beat.owned, image)
        membership.replace_static(beat.instance_id, member_id)
        before = self.state.current_of(member_id)
        details = _merged(self.state.members.get(member_id, StreamsMemberDetails()), beat)
        self._observe_reports(beat)
        current = membership.put(member_id, details, beat.owned, now, image)
        membership.expect_heartbeat(member_id, now)
        return self._answer(beat, before, current, now, image)

    def _answer(
        self, beat: StreamsHeartbeat, before: CurrentTasks, current: CurrentTasks, now: Instant, image: MetadataImage
    ) -> StreamsHeartbeatAnswer:
        statuses = self._statuses(self.state.members[beat.member_id], now)
        # A member that reports other tasks than it has may have missed the last response.
        missed = beat.owned is not None and beat.owned != current.assigned
        tells = beat.epoch == JOINING or missed or current.assigned != before.assigned
        waits = current.state is MemberState.UNRELEASED_PARTITIONS or any(
            status.status in (StreamsStatus.ASSIGNMENT_DELAYED, StreamsStatus.MISSING_INTERNAL_TOPICS)
            for status in statuses
        )
        settings, sessions = self.membership.settings, self.membership.sessions
        knows_endpoints = beat.endpoints_epoch == sessions.endpoints_epoch
        interval_ms = settings.heartbeat_interval_ms
        return StreamsHeartbeatAnswer(
            member_id=beat.member_id,
            epoch=current.epoch,
            heartbeat_interval_ms=min(interval_ms, _WAITING_INTERVAL_MS) if waits else interval_ms,
            settings=settings,
            statuses=statuses,
            tasks=current.assigned if tells else None,
            endpoints_epoch=sessions.endpoints_epoch,
            endpoints=None if knows_endpoints else sessions.endpoints.of_group(self.state, image),
            missing_topics=self.membership.topic_plan.missing,
        )

    def _statuses(self, member: StreamsMemberDetails, now: Instant) -> Sequence[StatusDetail]:
        state, statuses = self.state, list[StatusDetail]()
        membership, sessions = self.membership, self.membership.sessions
        if member.topology_epoch < state.topology.epoch:
            detail = f"The member has topology epoch {member.topology_epoch}, the group has {state.topology.epoch}."
            statuses.append(StatusDetail(StreamsStatus.STALE_TOPOLOGY, detail))
        if state.epoch > state.target_epoch:
            first = now.monotonic_ms < sessions.first_assignment_ms
            detail = "The group is waiting for more members." if first else "The next assignment is not ready yet."
            statuses.append(StatusDetail(StreamsStatus.ASSIGNMENT_DELAYED, detail))
        if membership.topic_plan.problem is not None:
            statuses.append(membership.topic_plan.problem)
        if sessions.shut_down_by is not None:
            detail = f"Member {sessions.shut_down_by} requested a shutdown of the whole application."
            statuses.append(StatusDetail(StreamsStatus.SHUTDOWN_APPLICATION, detail))
        absent = [tag for tag in membership.settings.rack_tags if tag not in dict(member.client_tags)]
        if absent:
            detail = f"Client tags are missing: {', '.join(absent)}. Set client.tag.{absent[0]} in the application."
            statuses.append(StatusDetail(StreamsStatus.MISSING_CLIENT_TAGS, detail))
        return statuses

    def _observe_reports(self, beat: StreamsHeartbeat) -> None:
        sessions = self.membership.sessions
        if beat.offsets is not None:
            sessions.offsets[beat.member_id] = beat.offsets
        if beat.end_offsets is not None:
            sessions.end_offsets[beat.member_id] = beat.end_offsets
        if beat.shuts_down:
            sessions.shut_down_by = sessions.shut_down_by or beat.member_id

    # Checks

    def _check_member(self, beat: StreamsHeartbeat) -> None:
        """Validates the member's ID and epoch.

        Raises `ApiError` if the group is full, or the member is fenced, or unknown and not joining.
        """
        state, member_id = self.state, beat.member_id
        holder = state.member_of_instance(beat.instance_id)
        if beat.epoch == JOINING:
            self.membership.must_have_room(member_id, beat.instance_id)
            if holder not in (None, member_id) and state.current_of(holder or "").epoch != LEAVING_FOR_A_WHILE:
                raise ApiError(
                    ErrorCode.UNRELEASED_INSTANCE_ID,
                    f"instance ID {beat.instance_id!r} is in use by member {holder}: stop that instance first",
                )
            return
        self.membership.must_have(member_id, beat.instance_id)
        current, owned = state.current_of(member_id), beat.owned
        # If the member owns only assigned tasks, the response with the newer epoch was lost.
        retries = (
            beat.epoch == current.previous_epoch < current.epoch
            and owned is not None
            and owned.active <= current.active.keys()
            and owned.standby <= current.standby
        )
        if beat.epoch != current.epoch and not retries:
            raise ApiError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"member {member_id} is at epoch {current.epoch}, not {beat.epoch}: revoke all tasks and rejoin",
            )

    def _take_topology(self, beat: StreamsHeartbeat) -> None:
        """Takes the topology of the first member. Raises `ApiError` if another member has a different one."""
        state, sent = self.state, beat.topology
        if sent is None or (state.exists and sent.epoch < state.topology.epoch):
            return  # a member with a stale topology learns of that by its status
        if not state.exists:
            check_topology(sent)
            self.membership.write(StreamsTopologyRecord(state.group_id, sent))
        elif sent != state.topology:
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"group {state.group_id!r} has a different topology, and topologies cannot be changed: use another "
                "application.id, or stop all members and delete the group",
            )

    # Members

    def _leave(self, beat: StreamsHeartbeat, image: MetadataImage) -> StreamsHeartbeatAnswer:
        state, member_id = self.state, beat.member_id
        self.membership.must_have(member_id, beat.instance_id)
        self._observe_reports(beat)
        if beat.epoch == LEAVING_FOR_A_WHILE:
            current = state.current_of(member_id)
            waiting = CurrentTasks(
                LEAVING_FOR_A_WHILE,
                current.previous_epoch,
                active=dict.fromkeys(current.active, JOINING),
                standby=current.standby,
            )
            self.membership.write(StreamsCurrentRecord(state.group_id, member_id, waiting))
            self.deadlines.cancel(Alarm(DeadlineKind.REVOCATION, member_id))
        else:
            self.membership.fence([member_id], image)
        return StreamsHeartbeatAnswer(member_id, beat.epoch, self.membership.settings)

    # Offsets

    def check_commit(
        self,
        member_id: str,
        instance_id: str | None,
        epoch: int,
        partitions: Iterable[TopicNamePartition],
        *,
        transactional: bool,
        knows_epochs: bool = True,
    ) -> None:
        """Checks that the member may commit offsets for these partitions. Raises `ApiError`.

        `knows_epochs` is False for requests that are older than this protocol.
        """
        has_members = bool(self.state.members)
        if not is_for_members(member_id, instance_id, epoch, transactional=transactional, has_members=has_members):
            return
        self.membership.must_have(member_id, instance_id)
        if not transactional and not knows_epochs:
            raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "members of streams groups need OffsetCommit version 9")
        current = self.state.current_of(member_id)
        tasks, inputs = {**current.revoking, **current.active}, self.state.topology.subtopology_by_input
        held = (tasks.get((inputs.get(partition.topic, ""), partition.partition)) for partition in partitions)
        check_commit_epoch(member_id, epoch, current.epoch, held, ErrorCode.STALE_MEMBER_EPOCH)


def _merged(known: StreamsMemberDetails, beat: StreamsHeartbeat) -> StreamsMemberDetails:
    """Returns the member's details after a heartbeat. Only a joining member can clear its endpoint."""
    return StreamsMemberDetails(
        client_id=beat.client_id,
        client_host=beat.client_host,
        instance_id=known.instance_id if beat.instance_id is None else beat.instance_id,
        rack_id=known.rack_id if beat.rack_id is None else beat.rack_id,
        rebalance_timeout_ms=(
            known.rebalance_timeout_ms if beat.rebalance_timeout_ms is None else beat.rebalance_timeout_ms
        ),
        topology_epoch=known.topology_epoch if beat.topology is None else beat.topology.epoch,
        process_id=known.process_id if beat.process_id is None else beat.process_id,
        endpoint=known.endpoint if beat.endpoint is None and beat.epoch != JOINING else beat.endpoint,
        client_tags=known.client_tags if beat.client_tags is None else beat.client_tags,
    )
