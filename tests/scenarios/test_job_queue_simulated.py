"""The guarantees of a queue with HTTP workers on three simulated brokers, and planted bugs that break them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from sprawl.base.runtime.tasks import cancel_all
from tests.simulated_cluster import run_cluster
from tools.history.ledger import HistoryError
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.http_api import HTTP_SETTINGS, serving_http
from tools.simulate.job_queue import LETTERS, MAX_LOCKS, QUEUE, TOPIC_RESOURCE, JobKind, SimulatedJobQueue
from tools.simulate.planting import Mutant, planted

pytestmark = pytest.mark.long
SHARE = "sprawl.broker.share"
Story = Callable[[SimulatedJobQueue], Awaitable[None]]


def play(story: Story, order: str = "strict", seed: int = 1) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        queue = SimulatedJobQueue(cluster)
        await queue.create(order)
        async with asyncio.TaskGroup() as tasks:
            workers = [tasks.create_task(queue.work(is_ordered=order == "strict")) for _ in range(2)]
            await story(queue)
            await queue.finish()
            for worker in workers:
                worker.cancel()

    with serving_http():
        run_cluster(scenario, settings=HTTP_SETTINGS, seed=seed)


async def leader_of(queue: SimulatedJobQueue) -> SimulatedMember:
    name = (await queue.links.leaders(QUEUE))[0]
    return next(member for member in queue.cluster.members.values() if member.name == name)


async def restart(queue: SimulatedJobQueue, *members: SimulatedMember, after: float) -> None:
    await asyncio.sleep(after)
    for member in members:
        member.start()
    await queue.until("the brokers start", lambda: all(member.ready for member in members))
    await asyncio.sleep(5)


async def leaders_stop_and_crash(queue: SimulatedJobQueue) -> None:
    kinds = [JobKind.LONG, JobKind.RETRIED, JobKind.RETURNED, JobKind.POISON, JobKind.SHORT]
    await queue.add((kind, kind.name) for kind in kinds)
    await queue.add((JobKind.SHORT, kind.name) for kind in kinds)
    await queue.until("the jobs start", lambda: queue.jobs[0].runs and queue.jobs[1].not_before > 0)

    leader = await leader_of(queue)
    await leader.stop()
    await restart(queue, leader, after=1)
    leader = await leader_of(queue)
    leader.crash()
    await restart(queue, leader, after=12)
    assert not queue.jobs[0].is_ending, "the long job has outlasted both leaders"
    for member in queue.cluster.members.values():
        member.crash()
    await restart(queue, *queue.cluster.members.values(), after=20)


async def dead_letters_are_rejected(queue: SimulatedJobQueue) -> None:
    await queue.configure(TOPIC_RESOURCE, LETTERS, {"errors.deadletterqueue.group.enable": "false"})
    await queue.add([(JobKind.POISON, "a"), (JobKind.SHORT, "a")])
    await queue.until("the key continues", lambda: queue.jobs[1].is_ending)
    leader = await leader_of(queue)
    await leader.stop()
    await restart(queue, leader, after=60)
    _, alerts = await queue.call("/v1/alerts?of=cluster")
    if f"Share group {QUEUE} cannot write its dead letters" not in str(alerts):
        raise HistoryError(f"no alert names the group: {alerts}")
    await queue.configure(TOPIC_RESOURCE, LETTERS, {"errors.deadletterqueue.group.enable": "true"})


async def an_endpoint_is_down(queue: SimulatedJobQueue) -> None:
    await queue.add((JobKind.BLOCKED, f"down {number}") for number in range(MAX_LOCKS + 10))
    await queue.add([(JobKind.SHORT, "up")])
    await queue.until(
        "all jobs run", lambda: queue.jobs[-1].runs and all(job.not_before > 0 for job in queue.jobs[:-1])
    )
    leader = await leader_of(queue)
    await leader.stop()
    await restart(queue, leader, after=1)
    await queue.add([(JobKind.SHORT, "up")])


@pytest.mark.parametrize("order", ["strict", "off"])
def test_a_job_keeps_its_owner_and_its_retry_time_through_restarts_and_crashes(order: str) -> None:
    play(leaders_stop_and_crash, order)


def test_a_dead_letter_waits_for_its_topic_and_an_alert_names_the_group() -> None:
    play(dead_letters_are_rejected)


def test_jobs_in_backoff_delay_no_others() -> None:
    play(an_endpoint_is_down)


def test_jobs_in_backoff_are_listed_after_a_restart_without_workers() -> None:
    async def scenario(cluster: SimulatedCluster) -> list[tuple[int, str]]:
        queue = SimulatedJobQueue(cluster)
        await queue.create("strict")
        await queue.add([(JobKind.BLOCKED, "down"), (JobKind.SHORT, "down")])
        worker = asyncio.create_task(queue.work(is_ordered=True))
        await queue.until("the first job fails", lambda: queue.jobs[0].not_before > 0)
        await cancel_all([worker])
        await asyncio.sleep(20)
        await cluster.members[1].stop()
        await restart(queue, cluster.members[1], after=1)
        _, waiting = await queue.call(f"/v1/groups/{QUEUE}/waiting")
        return [(record["offset"], record["reason"]) for record in waiting]

    with serving_http():
        assert run_cluster(scenario, 1, HTTP_SETTINGS) == [(0, "pause"), (1, "key")]


BUGS = [
    (
        leaders_stop_and_crash,
        "two owners|has lost job",
        Mutant("lock-not-stored", f"{SHARE}.stored_holds:restored_states", "kind <= max(HoldKind)", "kind != 0"),
    ),
    (
        leaders_stop_and_crash,
        "early",
        Mutant("retry-time-not-stored", f"{SHARE}.stored_holds:_with_hold", "status._replace(hold=hold)", "status"),
    ),
    (
        dead_letters_are_rejected,
        "no alert|dead letters are",
        Mutant("dead-letter-skipped", f"{SHARE}.dead_letter_queue:DeadLetterQueue.send", "failures += 1", "return"),
    ),
    (
        an_endpoint_is_down,
        "all jobs run",
        Mutant(
            "backoffs-counted-as-locks",
            f"{SHARE}.queued_share_partition:QueuedSharePartition.next_records",
            "len(self._held))",
            "len(self._held) - len(self.queue.backoffs))",
        ),
    ),
]


@pytest.mark.parametrize(("story", "violation", "bug"), BUGS, ids=[bug.name for _, _, bug in BUGS])
def test_planted_bugs_are_caught(story: Story, violation: str, bug: Mutant) -> None:
    with planted(bug), pytest.raises(ExceptionGroup) as caught:
        play(story)
    assert caught.group_contains(HistoryError, match=violation)
