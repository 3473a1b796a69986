"""Celery applications with `broker_url = "sprawl://..."`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import kombu
import pytest
from celery import Celery

from sprawl.testing import Cluster
from sprawl_worker import Queue
from tests.worker.celery_workers import SECONDS, CeleryShop, celery_shop
from tools.harness.waiting import until


@pytest.fixture
def shop(tmp_path: Path, cluster: Cluster) -> Iterator[CeleryShop]:
    with celery_shop(tmp_path, cluster.worker_url) as created:
        yield created


@pytest.mark.long
def test_tasks_of_several_queues_are_retried_delayed_and_finished_at_shutdown(
    cluster: Cluster, shop: CeleryShop, queue: Queue
) -> None:
    queue.send("no Celery message")
    shop.app.send_task("mail", ["retried", 2], queue=queue.name)
    shop.app.send_task("mail", ["tomorrow"], queue="reminders", countdown=86_400)
    shop.app.send_task("video", ["film"], queue="videos")
    with shop.worker("-c", "2", "-Q", f"{queue.name},reminders,videos") as worker:
        shop.until_logged("retried")
        shop.until_logged("film started")
        assert cluster.records("reminders") == []
        worker.terminate()
        shop.finish_videos()
        assert worker.wait(SECONDS) == 0
    assert sorted(shop.lines()) == ["film finished", "film started", "retried"]
    cluster.wait_until_read("videos", SECONDS)
    assert len(cluster.records(f"dlq.{queue.name}", 1, SECONDS)) == 1
    cluster.deliver_delayed("reminders")
    assert len(cluster.records("reminders", 1, SECONDS)) == 1


@pytest.mark.long
def test_the_task_of_a_killed_worker_runs_again(cluster: Cluster, shop: CeleryShop, queue: Queue) -> None:
    cluster.create_queue(queue.name, lock_seconds=2)
    shop.app.send_task("video", ["film"], queue=queue.name)
    with shop.worker("--pool", "solo", "-Q", queue.name):
        shop.until_logged("film started")
    shop.finish_videos()
    with shop.worker("--pool", "threads", "-Q", queue.name):
        shop.until_logged("film finished")
        cluster.wait_until_read(queue.name, SECONDS)


def test_prefetch_limits_the_locked_tasks_and_closing_returns_them(
    cluster: Cluster, shop: CeleryShop, queue: Queue
) -> None:
    for number in range(5):
        shop.app.send_task("mail", [number], queue=queue.name)
    received = []
    with shop.app.connection() as first, shop.app.connection() as second:
        first.Consumer([kombu.Queue(queue.name)], on_message=received.append, prefetch_count=2).consume()
        while len(received) < 2:
            first.drain_events(timeout=SECONDS)
        rest = [until("a task", lambda: second.default_channel.basic_get(queue.name), SECONDS) for _ in range(3)]
        assert [message.decode()[0] for message in received + rest] == [[number] for number in range(5)]
    with shop.app.connection() as third:
        message = until("a returned task", lambda: third.default_channel.basic_get(queue.name), SECONDS)
        assert not message.delivery_info["redelivered"]


def test_purge_deletes_waiting_tasks(shop: CeleryShop, queue: Queue) -> None:
    shop.app.conf.task_default_queue = queue.name
    shop.app.send_task("mail", ["now"])
    assert shop.app.control.purge() == 1
    until("an empty queue", lambda: queue.size() == 0, SECONDS)


def test_wording_of_unsupported_features(cluster: Cluster, shop: CeleryShop) -> None:
    with pytest.raises(NotImplementedError, match="remote control"):
        shop.app.control.revoke("id")
    with pytest.raises(NotImplementedError, match="remote control"):
        shop.app.control.ping()
    with pytest.raises(NotImplementedError, match="rpc://"):
        Celery(broker=cluster.worker_url, backend="rpc://", set_as_current=False).send_task("mail")
    with pytest.raises(NotImplementedError, match="x-max-priority"):
        shop.app.send_task("mail", queue=kombu.Queue("urgent", max_priority=9))
    with pytest.raises(NotImplementedError, match="specify the task's queue"):
        shop.app.send_task("mail", exchange=kombu.Exchange("feeds", "topic"), routing_key="feed.import")


def test_the_password_is_masked_in_celerys_output() -> None:
    app = Celery(broker="sprawl://ann:secret@127.0.0.1:1,127.0.0.1:2", set_as_current=False)
    assert app.connection().as_uri() == "sprawl://ann:**@127.0.0.1:1,127.0.0.1:2"
    assert "secret" not in app.conf.humanize()
