import asyncio

from sprawl.broker.partitions.waiting import Commit, Waiter
from sprawl.storage.log.round import Round


async def test_a_request_resumes_once_and_after_all_changes():
    node_round, commits, seen = Round(), [Commit(offset) for offset in range(3)], []
    waiter = Waiter(lambda: seen.append([commit.settled for commit in commits]))
    for commit in commits[:2]:
        waiter.expect(commit)
    with node_round:
        for commit in commits:
            commit.settle(None, node_round)
        assert not seen
    assert seen == [[True, True, True]]


async def test_callback_added_outside_a_round_runs_in_the_next_loop_iteration():
    node_round, resumed = Round(), []
    node_round.add(lambda: resumed.append(1))
    node_round.add(lambda: node_round.add(lambda: resumed.append(2)))
    assert not resumed
    await asyncio.sleep(0)
    assert resumed == [1]
    await asyncio.sleep(0)
    assert resumed == [1, 2]


async def test_exception_in_one_callback_is_reported_and_the_others_run():
    node_round, resumed, reported = Round(), [], []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context["exception"]))
    with node_round:
        node_round.add(lambda: 1 / 0)
        node_round.add(lambda: resumed.append(1))
    assert resumed == [1]
    assert [type(bug) for bug in reported] == [ZeroDivisionError]
