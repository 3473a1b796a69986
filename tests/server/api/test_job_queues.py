"""One call creates a job queue, and can be repeated."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

import pytest

from sprawl.base.contract.client_facts import ClientFactKind
from sprawl.operations import job_queues
from sprawl.operations.errors import ClusterRefusedError
from tests.features.delays.delay_topics import FAR, until
from tests.node.alerts.staged import holding
from tests.server.api.asked import Asked, asked
from tests.server.api.queues import LONG_MS, SETTINGS, produce
from tools.harness.waiting import eventually

QUEUE = {"name": "mails", "partitions": 1, "delay_topic": "mails.later", "dead_letter_topic": "dlq.mails"}
LIMIT = "share.delivery.count.limit"


def broker(tmp_path: Path) -> AbstractAsyncContextManager[Asked]:
    return asked(tmp_path, **SETTINGS, num_partitions="3")


async def create(api: Asked, **fields: Any) -> tuple[int, Any]:
    return await api.ask("POST", "/v1/queues", {"name": "mails", **fields})


async def receive(api: Asked) -> list[Any]:
    _, answer = await api.ask("POST", "/v1/groups/mails/receive", {"topics": ["mails"], "wait_ms": LONG_MS})
    return answer["records"]


async def topics(api: Asked) -> set[str]:
    return {topic["name"] for topic in await api.get("/v1/topics") if not topic["internal"]}


async def test_a_new_queue_has_a_lag_without_workers_and_keeps_its_dead_letters(tmp_path: Path) -> None:
    async with broker(tmp_path) as api:
        assert await create(api) == (200, QUEUE)
        await produce(api, "ab", "mails")
        await until(api, "/v1/groups/mails/lag", lambda rows: [row["lag"] for row in rows] == [2])
        first, _ = await receive(api)
        assert (await api.ask("POST", "/v1/groups/mails/acknowledge", {"reject": [first["receipt"]]}))[0] == 200
        (letter,) = (await api.get(f"/v1/topics/dlq.mails/partitions/0/records?wait_ms={LONG_MS}"))["records"]
        assert letter["value"] == "a0"
        await eventually(lambda: holding("SprawlNewDeadLetters", api.world.watch), 60)


async def test_retention_deletes_finished_jobs_but_neither_unfinished_ones_nor_dead_letters(tmp_path: Path) -> None:
    async def start_after_a_year(topic: str) -> int:
        services = api.world.built[0]
        log = services.records.partitions.find(topic, 0).log
        await services.groups.retention_waits.poll()
        await services.logs.retention.apply(log, api.world.runtime.clock.wall_ms() + 365 * 86_400_000)
        return log.log_start_offset

    async with asyncio.timeout(120), broker(tmp_path) as api:
        await create(api)
        for key in "ab":
            await produce(api, key, "mails")
            api.world.built[0].records.partitions.find("mails", 0).log.roll()
        assert await start_after_a_year("mails") == 0

        first, *_ = await receive(api)
        await api.ask("POST", "/v1/groups/mails/acknowledge", {"reject": [first["receipt"]]})
        await until(api, "/v1/groups/mails/lag", lambda rows: [row["lag"] for row in rows] == [1])
        assert await start_after_a_year("mails") == 1
        assert await start_after_a_year("dlq.mails") == 0


async def test_metrics_count_the_jobs_that_can_run_without_any_worker(tmp_path: Path) -> None:
    async def until_runnable(count: int) -> None:
        """Evaluates the manual's query for KEDA."""
        while True:
            await api.world.watch.measure()
            values = api.world.values()
            waiting = sum(value for name, value in values.items() if name.startswith("sprawl_sharegroup_waiting_rec"))
            if values.get('kafka_consumergroup_lag_sum{consumergroup="mails",topic="mails"}') == count + waiting:
                return
            await asyncio.sleep(0.02)

    async with asyncio.timeout(120), broker(tmp_path) as api:
        await create(api, configs={"share.release.backoff.ms": "3600000", "share.record.lock.duration.ms": "600000"})
        await until_runnable(0)
        await produce(api, "aa", "mails")
        await until_runnable(2)
        (job,) = await receive(api)
        await api.ask("POST", "/v1/groups/mails/acknowledge", {"release": [job["receipt"]]})
        await until_runnable(0)
        await produce(api, "b", "mails")
        (job,) = await receive(api)
        await api.ask("POST", "/v1/groups/mails/acknowledge", {"retry": [{"receipt": job["receipt"], "delay_ms": 200}]})
        await until_runnable(1)


async def test_expired_locks_are_counted_apart_from_releases(tmp_path: Path) -> None:
    async with broker(tmp_path) as api:
        await create(api, configs={"share.record.lock.duration.ms": "1000"})
        await produce(api, "ab", "mails")
        assert len(await receive(api)) == 2
        facts = api.world.built[0].metadata.client_counters.facts
        await eventually(
            lambda: [row.count for row in facts() if row.fact.kind is ClientFactKind.LOCK_EXPIRED] == [2], 60
        )


async def test_creating_a_queue_again_keeps_its_settings_and_its_position(tmp_path: Path) -> None:
    async with broker(tmp_path) as api:
        await create(api, configs={LIMIT: "3"})
        await produce(api, "a", "mails")
        (job,) = await receive(api)
        await api.ask("POST", "/v1/groups/mails/acknowledge", {"accept": [job["receipt"]]})
        assert await create(api) == (200, QUEUE)
        assert {row["name"]: row["value"] for row in await api.get("/v1/groups/mails/configs")}[LIMIT] == "3"
        await produce(api, "b", "mails")
        assert [job["value"] for job in await receive(api)] == ["b0"]


@pytest.mark.parametrize("failing", ["dlq.mails", "mails", "mails.later"])
async def test_an_interrupted_creation_is_completed_by_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    async with broker(tmp_path) as api:
        create_topic = job_queues.create_topic

        async def create_or_fail(cluster, topic, *, only_check):
            if topic.name == failing and not only_check:
                raise ClusterRefusedError("no controller", retriable=True)
            return await create_topic(cluster, topic, only_check=only_check)

        with monkeypatch.context() as patched:
            patched.setattr(job_queues, "create_topic", create_or_fail)
            assert (await create(api))[0] == 503
        assert await create(api) == (200, QUEUE)
        assert await topics(api) == {"mails", "mails.later", "dlq.mails"}


async def test_an_invalid_queue_leaves_nothing_behind(tmp_path: Path) -> None:
    async with broker(tmp_path) as api:
        for fields in ({"configs": {LIMIT: "0"}}, {"replicas": 9}, {"name": "no mails"}):
            assert (await create(api, **fields))[0] == 400
        assert await topics(api) == set()
        await api.world.create("mails.later")
        assert (await create(api))[0] == 409
        assert (await api.ask("DELETE", "/v1/queues/mails/jobs"))[0] == 404
        assert await topics(api) == {"mails.later"}


async def test_a_purge_deletes_due_and_delayed_jobs(tmp_path: Path) -> None:
    async with broker(tmp_path) as api:
        await create(api)
        await produce(api, "ab", "mails")
        await produce(api, "c", "mails.later", headers=[{"name": "deliverAt", "value": str(FAR)}])
        await until(api, "/v1/topics/mails.later/due", lambda due: due["records"] == 1)
        assert await api.ask("DELETE", "/v1/queues/mails/jobs") == (200, {"jobs": 2})
        await until(api, "/v1/topics/mails.later/due", lambda due: due["records"] == 0 and not due["problems"])
        await produce(api, "d", "mails")
        assert [job["value"] for job in await receive(api)] == ["d0"]
