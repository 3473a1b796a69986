"""A running Celery task keeps its worker while a broker is killed and all brokers restart in turn."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl_worker import Queue
from tests.worker.celery_workers import SECONDS, celery_shop
from tools.harness.cluster import RealCluster
from tools.harness.waiting import until


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_long_task_runs_once_through_a_crash_and_a_rolling_restart(tmp_path: Path) -> None:
    topics = ("offsets.topic", "share.coordinator.state.topic", "transaction.state.log")
    settings = {f"{topic}.num.partitions": "3" for topic in topics}
    with RealCluster(tmp_path, settings, separate_hosts=True) as cluster:
        cluster.until_active()
        url = "sprawl://" + ",".join(f"127.0.0.1:{node.http_port}" for node in cluster.nodes)
        with Queue(url, "celery", timeout=SECONDS) as queue, celery_shop(tmp_path, url) as shop:
            queue.create({"share.record.lock.duration.ms": "120000"})
            shop.app.conf.broker_transport_options = {"timeout": SECONDS}
            with shop.worker("-c", "2"):
                shop.app.send_task("video", ["film"])
                shop.until_logged("film started")
                for node in cluster.nodes:
                    if node.number == 1:
                        node.kill()
                    else:
                        node.stop()
                    shop.app.send_task("mail", [f"without broker {node.number}"])
                    node.start()
                    until("all replicas in sync", lambda: is_in_sync(cluster), SECONDS, pause=0.2)
                shop.finish_videos()
                for node in cluster.nodes:
                    shop.until_logged(f"without broker {node.number}")
                shop.until_logged("film finished")
            assert shop.lines().count("film started") == 1


def is_in_sync(cluster: RealCluster) -> bool:
    topics = cluster.admin_client().list_topics(timeout=SECONDS).topics.values()
    return all(len(partition.isrs) == 3 for topic in topics for partition in topic.partitions.values())
