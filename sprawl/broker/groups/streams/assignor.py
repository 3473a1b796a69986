"""Assigns the tasks of an application to its members, as Kafka's `sticky` assignor does.

Members get equal numbers of tasks, and keep theirs where possible. A task prefers members that have its state: first
the one that runs it, then those with a standby replica, and then those that report its offsets. A process never gets
the same task twice, because its members share one state directory.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from sprawl.broker.groups.streams.topology import AssignedTasks, TaskId, TaskIds, all_tasks

NAME: Final = "sticky"


@dataclass(frozen=True, slots=True)
class StreamsAssignorMember:
    process_id: str
    active: TaskIds = frozenset()
    standby: TaskIds = frozenset()
    offsets: Mapping[TaskId, int] = field(default_factory=dict)
    """Positions in the changelogs of tasks whose state the member has on its disk."""


def assign_tasks(
    members: Mapping[str, StreamsAssignorMember], counts: Mapping[str, int], stateful: frozenset[str], standbys: int
) -> dict[str, AssignedTasks]:
    """Computes a sticky assignment of active and standby tasks.

    `counts` has the number of tasks by subtopology. Tasks of `stateful` subtopologies get `standbys` copies, or as many
    as there are other processes.
    """
    if not members:
        return {}
    active, replicated = all_tasks(counts), all_tasks(counts, stateful)
    assignment = _StickyAssignment(members, len(active) + standbys * len(replicated))
    assignment.assign_active(active)
    if standbys:
        assignment.assign_standby(replicated, standbys)
    return {
        member_id: AssignedTasks(frozenset(assignment.active[member_id]), frozenset(assignment.standby[member_id]))
        for member_id in members
    }


class _Quota:
    """The number of tasks that a member may keep. It grows if earlier members received fewer."""

    def __init__(self, tasks: int, members: int) -> None:
        self._tasks = tasks
        self._members = members

    @property
    def per_member(self) -> int:
        return -(-self._tasks // self._members) if self._members else 0

    def record_assigned(self, count: int) -> None:
        """Records that a member now has `count` tasks. Call it for each assigned task."""
        if count == self.per_member:
            self._tasks -= count
            self._members -= 1


class _StickyAssignment:
    def __init__(self, members: Mapping[str, StreamsAssignorMember], total: int) -> None:
        self.active: Final[dict[str, set[TaskId]]] = {member_id: set() for member_id in members}
        self.standby: Final[dict[str, set[TaskId]]] = {member_id: set() for member_id in members}
        self._members = members
        self._total_quota = _Quota(total, len(members))
        self._processes: defaultdict[str, list[str]] = defaultdict(list)
        self._process_tasks: defaultdict[str, set[TaskId]] = defaultdict(set)
        """Tasks by process, in any role."""
        self._owner: dict[TaskId, str] = {}
        holders: defaultdict[TaskId, list[tuple[bool, int, str]]] = defaultdict(list)
        for member_id, member in sorted(members.items()):
            self._processes[member.process_id].append(member_id)
            self._owner.update(dict.fromkeys(member.active, member_id))
            for task in member.standby | member.offsets.keys():
                holders[task].append((task not in member.standby, -member.offsets.get(task, 0), member_id))
        self._holders = {task: [member_id for *_, member_id in sorted(ranked)] for task, ranked in holders.items()}
        """Members that have a task's state, the best first."""

    def assign_active(self, tasks: Iterable[TaskId]) -> None:
        by_partition = sorted(tasks, key=lambda task: (task[1], task[0]))
        quota = _Quota(len(by_partition), len(self._members))
        without_owner = [
            task for task in by_partition if not self._try_assign_active(task, self._owner.get(task), quota)
        ]
        unassigned = [
            task for task in without_owner if not self._try_assign_active(task, self._least_loaded_holder(task), quota)
        ]
        queue = self._process_heap()
        for task in sorted(unassigned):
            process_id = heapq.heappop(queue)[1]
            self._put(self.active, task, self._least_loaded_member(process_id))
            heapq.heappush(queue, (self._load(process_id), process_id))

    def assign_standby(self, tasks: Iterable[TaskId], replicas: int) -> None:
        unassigned = []
        for task in sorted(tasks, key=lambda task: (task[1], task[0]), reverse=True):
            for placed in range(replicas):
                if not self._try_assign_standby(task, self._owner.get(task)) and not self._try_assign_standby(
                    task, self._least_loaded_holder(task, without_task=True)
                ):
                    unassigned += [task] * (replicas - placed)
                    break
        queue = self._process_heap()
        for task in sorted(unassigned, reverse=True):
            ineligible = []
            while queue and task in self._process_tasks[queue[0][1]]:
                ineligible.append(heapq.heappop(queue))
            if queue:  # otherwise there are fewer processes than copies
                process_id = heapq.heappop(queue)[1]
                self._put(self.standby, task, self._least_loaded_member(process_id))
                ineligible.append((self._load(process_id), process_id))
            for entry in ineligible:
                heapq.heappush(queue, entry)

    def _try_assign_active(self, task: TaskId, member_id: str | None, quota: _Quota) -> bool:
        if member_id is None or self._count(member_id) >= quota.per_member:
            return False
        self._put(self.active, task, member_id)
        quota.record_assigned(self._count(member_id))
        return True

    def _try_assign_standby(self, task: TaskId, member_id: str | None) -> bool:
        if member_id is None or task in self._process_tasks[self._members[member_id].process_id]:
            return False
        if self._count(member_id) >= self._total_quota.per_member:
            return False
        self._put(self.standby, task, member_id)
        return True

    def _put(self, role: dict[str, set[TaskId]], task: TaskId, member_id: str) -> None:
        role[member_id].add(task)
        self._process_tasks[self._members[member_id].process_id].add(task)
        self._total_quota.record_assigned(self._count(member_id))

    def _count(self, member_id: str) -> int:
        return len(self.active[member_id]) + len(self.standby[member_id])

    def _load(self, process_id: str) -> float:
        """Returns the number of tasks for each member of a process."""
        return len(self._process_tasks[process_id]) / len(self._processes[process_id])

    def _process_heap(self) -> list[tuple[float, str]]:
        """Returns all processes as a heap, the least loaded first."""
        queue = [(self._load(process_id), process_id) for process_id in self._processes]
        heapq.heapify(queue)
        return queue

    def _least_loaded_member(self, process_id: str) -> str:
        return min(self._processes[process_id], key=self._count)

    def _least_loaded_holder(self, task: TaskId, *, without_task: bool = False) -> str | None:
        """Returns the least loaded member with the task's state. `without_task` skips processes that have the task."""
        best: str | None = None
        minimum = (0.0, 0)
        for member_id in self._holders.get(task, ()):
            process_id = self._members[member_id].process_id
            if without_task and task in self._process_tasks[process_id]:
                continue
            load = self._load(process_id), self._count(member_id)
            if best is None or (load[0] < minimum[0] and load[1] < minimum[1]):
                best, minimum = member_id, load
        return best
