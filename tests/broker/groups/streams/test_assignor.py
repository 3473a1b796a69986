"""Tasks are shared evenly, stay where their state is, and have copies in other processes."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Mapping

from sprawl.broker.groups.streams.assignor import StreamsAssignorMember, assign_tasks
from sprawl.broker.groups.streams.topology import AssignedTasks, all_tasks

STATEFUL = frozenset({"0"})
COUNTS = {"0": 6, "1": 3}


def again(found: Mapping[str, AssignedTasks], processes: Mapping[str, str]) -> dict[str, StreamsAssignorMember]:
    """Returns the members with the tasks that they were given. New members have none."""
    return {
        member_id: StreamsAssignorMember(
            process_id, *((found[member_id].active, found[member_id].standby) if member_id in found else ())
        )
        for member_id, process_id in processes.items()
    }


def test_tasks_are_shared_evenly_and_only_needed_ones_move() -> None:
    first = assign_tasks(again({}, {"a": "p", "b": "q"}), COUNTS, STATEFUL, 0)
    assert sorted(len(each.active) for each in first.values()) == [4, 5]
    second = assign_tasks(again(first, {"a": "p", "b": "q", "c": "r"}), COUNTS, STATEFUL, 0)
    assert {len(each.active) for each in second.values()} == {3}
    assert second["a"].active < first["a"].active
    assert second["b"].active < first["b"].active
    assert assign_tasks(again(second, {"a": "p", "b": "q", "c": "r"}), COUNTS, STATEFUL, 0) == second


def test_a_standby_copy_is_in_another_process_and_takes_over() -> None:
    processes = {"a": "p", "b": "p", "c": "q"}
    found = assign_tasks(again({}, processes), COUNTS, STATEFUL, 1)
    copies = Counter(task for each in found.values() for task in each.standby)
    assert copies == Counter(all_tasks({"0": 6})), "only tasks with a state have copies"
    left = again(found, {"a": "p", "b": "p"})
    after = assign_tasks(left, COUNTS, STATEFUL, 1)
    assert found["a"].active <= after["a"].active
    assert not any(each.standby for each in after.values()), "no other process is left"


def test_a_member_that_restarted_gets_the_tasks_whose_state_it_has() -> None:
    members = {
        "a": StreamsAssignorMember("p"),
        "b": StreamsAssignorMember("q", offsets={("0", 4): 90, ("0", 5): 100}),
    }
    found = assign_tasks(members, {"0": 6}, STATEFUL, 0)
    assert {("0", 4), ("0", 5)} <= found["b"].active


def test_each_task_runs_once_and_no_process_has_it_twice() -> None:
    chance = random.Random(5)
    for _ in range(60):
        processes = {f"m{each}": f"p{chance.randrange(4)}" for each in range(chance.randint(1, 9))}
        counts = {str(each): chance.randint(1, 9) for each in range(chance.randint(1, 4))}
        standbys, found = chance.randint(0, 2), dict[str, AssignedTasks]()
        for _ in range(4):
            found = assign_tasks(again(found, processes), counts, STATEFUL, standbys)
            assert sorted(task for each in found.values() for task in each.active) == sorted(all_tasks(counts))
            held = Counter(
                (processes[member_id], task)
                for member_id, each in found.items()
                for task in (*each.active, *each.standby)
            )
            assert max(held.values()) == 1
            copies = Counter(task for each in found.values() for task in each.standby)
            wanted = min(standbys, len(set(processes.values())) - 1)
            assert copies == Counter({task: wanted for task in all_tasks({"0": counts["0"]}) if wanted})
            processes.pop(chance.choice(list(processes)), None)
            processes[f"new{chance.random()}"] = f"p{chance.randrange(4)}"
