"""The worker loop of `sprawl_worker`, with a real broker."""

from __future__ import annotations

import os
import signal
import socket
import threading
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest

from sprawl.testing import Cluster
from sprawl_worker import BrokersUnavailable, Job, Queue, Reject, Retry, SprawlError, brokers
from tools.harness.certificates import Authority
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

SECONDS = 120


def run(queue: Queue, count: int, handler: Callable[[Job], object] = lambda job: None, threads: int = 1) -> list[Job]:
    """Works until `count` deliveries have begun, and returns them."""
    jobs: list[Job] = []
    stop = threading.Event()

    def handle(job: Job) -> object:
        jobs.append(job)
        if len(jobs) >= count:
            stop.set()
        return handler(job)

    queue.work(handle, threads=threads, stop=stop, idle_timeout=SECONDS)
    return jobs


def test_a_backlog_runs_once_with_each_key_in_order(queue: Queue) -> None:
    for number in range(30):
        queue.send(bytes([255, number]), key=str(number % 3), headers={"trace": "7"})
    jobs = run(queue, 30, threads=4)
    for key in range(3):
        assert [job.value[1] for job in jobs if job.key == b"%d" % key] == list(range(key, 30, 3))
    assert jobs[0].headers == {"trace": b"7"}
    until("an empty queue", lambda: queue.size() == 0, SECONDS)


def test_exceptions_decide_between_a_retry_and_a_dead_letter(cluster: Cluster, queue: Queue) -> None:
    failures = iter([ValueError(), Retry(0.01), Retry(count_attempt=False), Reject()])

    async def fail(job: Job) -> None:
        raise next(failures)

    queue.send("mail")
    assert [job.attempt for job in run(queue, 4, fail)] == [1, 2, 3, 3]
    assert [letter.value for letter in cluster.records(f"dlq.{queue.name}", 1, SECONDS)] == [b"mail"]


def test_the_lock_of_a_long_job_is_renewed_after_failures(
    cluster: Cluster, queue: Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    exchange = brokers._exchange
    renewals: list[bool] = []

    def lose_first_renewal(endpoint, method, path, data, seconds):
        if data and b'"renew"' in data:
            renewals.append(True)
            if len(renewals) == 1:
                raise ConnectionResetError
        return exchange(endpoint, method, path, data, seconds)

    monkeypatch.setattr(brokers, "_exchange", lose_first_renewal)
    cluster.create_queue(queue.name, lock_seconds=1)
    queue.send("video")
    run(queue, 1, lambda job: until("several renewals", lambda: len(renewals) >= 5, SECONDS))
    until("an empty queue", lambda: queue.size() == 0, SECONDS)


def test_sigterm_finishes_the_running_job_and_starts_no_other(queue: Queue) -> None:
    queue.send("first")
    queue.send("second")
    before = signal.getsignal(signal.SIGTERM)
    finished = []

    def handle(job: Job) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        until("the worker stops", lambda: signal.getsignal(signal.SIGTERM) == before, SECONDS)
        finished.append(job.value)

    queue.work(handle)
    assert finished == [b"first"]
    assert [(job.value, job.attempt) for job in run(queue, 1)] == [(b"second", 1)]


def test_a_scheduled_job_can_be_replaced_and_cancelled(cluster: Cluster, queue: Queue) -> None:
    queue.cancel(queue.schedule("cancelled", 3600))
    queue.schedule("replaced", 3600, id="order-1")
    queue.schedule("pay", 7200, id="order-1")
    cluster.deliver_delayed(queue.name)
    assert [record.value for record in cluster.records(queue.name, 1, SECONDS)] == [b"pay"]


def test_requests_fail_over_and_report_the_brokers_that_failed(cluster: Cluster, queue: Queue) -> None:
    closed = f"127.0.0.1:{leased_port()}"
    with Queue(f"{cluster.worker_url},{closed},{closed},{closed}", queue.name, timeout=SECONDS) as failing_over:
        failing_over.send("mail")
        assert len(run(failing_over, 1)) == 1
    with pytest.raises(BrokersUnavailable, match=closed):
        Queue(f"sprawl://{closed}", queue.name, timeout=0).send("mail")


def test_a_worker_of_a_missing_queue_fails(cluster: Cluster) -> None:
    with pytest.raises(SprawlError) as failure:
        Queue(cluster.worker_url, "missing").work(print)
    assert failure.value.status == 404


@pytest.mark.parametrize(
    "url", ["http://127.0.0.1", "sprawl://", "sprawl://127.0.0.1/shop", "sprawl://127.0.0.1?ca_certs=ca.pem"]
)
def test_an_invalid_url_is_rejected(url: str) -> None:
    with pytest.raises(ValueError, match=r"URL|TLS"):
        Queue(url, "jobs")


class TlsServer(SprawlServer):
    def address_options(self) -> list[str]:
        return ["--listeners", f"SASL_PLAINTEXT://{self.bootstrap}", "--http", f"https://127.0.0.1:{self.http_port}"]

    def ready(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.http_port)) == 0


@pytest.mark.long
def test_a_worker_authenticates_over_tls_and_verifies_the_broker(tmp_path: Path) -> None:
    authority = Authority()
    settings = {
        "sasl.enabled.mechanisms": "PLAIN",
        "sprawl.insecure": "true",
        "sasl.jaas.config": 'PlainLoginModule required user_ann="p@ss/?";',
        "listener.name.http.ssl.keystore.location": authority.sign("node", "127.0.0.1").p12(tmp_path / "n", "word"),
        "listener.name.http.ssl.keystore.password": "word",
    }
    with TlsServer(tmp_path, settings=settings) as broker:
        address = f"127.0.0.1:{broker.http_port}"
        trusted = f"{address}?ca_certs={authority.file(tmp_path / 'ca.pem')}"
        with Queue(f"sprawls://ann:p%40ss%2F%3F@{trusted}", "jobs", timeout=SECONDS) as queue:
            queue.create()
            queue.send("mail")
            assert len(run(queue, 1)) == 1
        with pytest.raises(SprawlError) as failure:
            Queue(f"sprawls://ann:wrong@{trusted}", "jobs").work(print)
        assert failure.value.status == 401
        with pytest.raises(BrokersUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            Queue(f"sprawls://{address}", "jobs", timeout=0).send("mail")


def test_errors_name_the_next_step(cluster: Cluster) -> None:
    with Queue(cluster.worker_url, "missing") as missing, pytest.raises(SprawlError, match="queue create missing"):
        missing.schedule("mail", 1)
    with pytest.raises(BrokersUnavailable, match="HTTP port"):
        Queue(f"sprawl://{cluster.bootstrap_servers}", "missing", timeout=0).send("mail")


def test_a_delay_may_be_a_timedelta_or_the_text_of_a_header(queue: Queue) -> None:
    assert Retry(timedelta(minutes=1)).outcome == Retry("60").outcome == Retry(60).outcome
    queue.schedule("mail", timedelta(milliseconds=1))
    assert [job.value for job in run(queue, 1)] == [b"mail"]
