"""Pacing, the append queue and the read scheduler delay a request only within their bounds."""

import asyncio
import itertools
from functools import partial

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.base.wire.pacing import LONGEST_ROUND, Pacer, ProducerPace
from sprawl.broker.partitions.waiting import Appended
from sprawl.broker.pending.append_queue import AppendQueue, Wait
from sprawl.broker.pending.produce_answer import PendingProduce
from sprawl.broker.pending.read_scheduler import WAIT_LIMIT_SECONDS, ReadScheduler
from sprawl.broker.pending.request_timeouts import RequestTimeouts
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from tests.scenarios.progress.traffic import InjectedError, check_progress

CLIENTS = 8
STEP_SECONDS = 0.01


@pytest.mark.parametrize("ending", ["overload ends", "switched off"])
def test_pacing_pauses_for_at_most_one_round_and_ends(ending):
    async def story(traffic):
        rng = traffic.rng
        pacer = Pacer()
        paces = {}
        max_queue_seconds = rng.choice([0.02, 0.3])

        async def produce(client):
            # A request that fails or is canceled closes its connection.
            pace = paces.pop(client, None) or ProducerPace(True, is_relay=False, is_transactional=client == 0)
            arrival = traffic.now
            await asyncio.sleep(rng.uniform(0, max_queue_seconds))
            pacer.starting(pace, traffic.now, traffic.now - arrival)
            pace.count(batches=50, size=20_000, cost=rng.uniform(0, 0.1), overlaps=True, has_backlog=False)
            await traffic.work(STEP_SECONDS)

            pause = pacer.pause(pace, arrival, traffic.now, leader_pacing_round=0.0)
            assert client != 0 or not pause, "a pause would delay the transaction's commit"
            traffic.reached["pause"] += pause > 0
            traffic.reached["longest round"] += pacer.round == LONGEST_ROUND
            if client != 2:  # which ignores pauses
                assert pause <= max(arrival + pacer.round - traffic.now, 0)
                await asyncio.sleep(pause)
            paces[client] = pace

        run = partial(traffic.run, produce, clients=CLIENTS, gap=0.4, bound=LONGEST_ROUND + STEP_SECONDS)
        await run(seconds=10)

        if ending == "switched off":
            pacer.is_enabled = lambda: False
        else:
            max_queue_seconds = 0
        await run(seconds=6)
        assert pacer.round == 0

    check_progress(story, seeds=3, reaches=["pause", "longest round", "error", "cancellation"])


def test_the_append_queue_completes_requests_in_order_whatever_happens_to_earlier_ones():
    async def story(traffic):
        rng = traffic.rng
        queue = AppendQueue(lambda _: traffic.work(STEP_SECONDS))
        numbers = itertools.count()
        appended = []

        async def crash():
            raise RuntimeError("injected")

        def append(number):
            for _ in range(rng.randrange(3)):
                yield rng.choice([lambda: None, Wait(partial(traffic.work, STEP_SECONDS))])
            appended.append(number)

        async def produce(_):
            number = next(numbers)
            traffic.reached["wait"] += queue.busy
            if rng.random() < 0.1:
                with pytest.raises(RuntimeError, match="injected"):
                    await queue.add(append(number), Wait(crash))
            else:
                await queue.add(append(number))
                assert number in appended

        gap = rng.choice([1, 20]) * STEP_SECONDS
        await traffic.run(produce, clients=CLIENTS, seconds=1, gap=gap, bound=2 * CLIENTS * STEP_SECONDS)
        await asyncio.sleep(STEP_SECONDS)
        assert not queue.busy
        assert appended == sorted(appended)

    check_progress(story, seeds=4, reaches=["wait", "error", "cancellation"])


def test_cold_reads_pass_waiting_producers_and_every_produce_outcome_balances_the_scheduler():
    max_commit_seconds = 0.1

    async def story(traffic):
        rng = traffic.rng
        scheduler = ReadScheduler()
        timeouts = RequestTimeouts()
        max_size = rng.choice([100, 100_000])

        def random_commit():
            commit = Appended(0, 0, -1, 0)
            commit.by_replicas = rng.random() < 0.5
            error = rng.choice([None, None, InjectedError()])
            if rng.random() < 0.2:
                commit.settle(None)
            elif not commit.by_replicas or rng.random() < 0.8:  # otherwise the followers never respond
                asyncio.get_running_loop().call_later(rng.uniform(0, max_commit_seconds), commit.settle, error)
            return commit

        async def produce(client):
            partitions = [PartitionProduceData(index=index) for index in range(rng.randrange(3))]
            topic = TopicProduceData(name="orders", partition_data=partitions)
            request = ProduceRequest(acks=rng.choice([0, 1, -1]), timeout_ms=50, topic_data=[topic])
            context = RequestContext(9, "", "", ANONYMOUS, "", client)
            answer = PendingProduce(context, request, timeouts, scheduler, None)
            for _ in partitions:
                if request.acks and rng.random() < 0.1:
                    answer.reject_batch(InjectedError())
                else:
                    answer.batches.append(random_commit())
            scheduler.produced(rng.randrange(max_size))

            if response := await response_of(answer.outcome()):
                rows = response.responses[0].partition_responses
                traffic.reached.update(ErrorCode(row.error_code).name for row in rows)

        async def read(_):
            arrival = traffic.now
            await scheduler.acquire()
            traffic.record_wait(arrival)

        pass_seconds = WAIT_LIMIT_SECONDS + 0.002  # with the gap between readers, and the resolution of timers
        await asyncio.gather(
            traffic.run(produce, clients=rng.randint(1, 8), seconds=0.5, gap=0.02, bound=2 * max_commit_seconds),
            traffic.run(read, clients=CLIENTS, seconds=0.5, gap=0.02, bound=CLIENTS * pass_seconds),
        )
        await asyncio.sleep(2 * max_commit_seconds)
        assert scheduler.is_idle

    check_progress(story, seeds=4, reaches=["wait", "REQUEST_TIMED_OUT", "KAFKA_STORAGE_ERROR", "cancellation"])
