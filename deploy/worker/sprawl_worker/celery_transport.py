"""The kombu transport for `broker_url = "sprawl://HOST:PORT"`. Each Celery queue is a job queue of the same name.

The consumer fails over by itself, so Celery sees no lost connection, and running tasks keep their locks. Exchanges and
bindings exist only in the process that declares them, as in kombu's other virtual transports.
"""

from __future__ import annotations

import logging
import socket
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import base, virtual
from kombu.utils.json import dumps, loads

from sprawl_worker.brokers import DEFAULT_PORT, BrokerClient, BrokersUnavailable, SprawlError
from sprawl_worker.consumer import Job, JobConsumer
from sprawl_worker.job_queue import Queue
from sprawl_worker.locks import ACCEPT, MAX_RECEIPTS, REJECT, RELEASE, UNTRIED, JobOutcome

log: Final = logging.getLogger("sprawl_worker")

_TIMEOUT_SECONDS: Final = 15.0
"""Time for which a request is retried. By default, Celery then tries a publish three more times."""
_TRANSIENT: Final = 1


class SprawlChannel(virtual.Channel):
    def __init__(self, connection: SprawlTransport, **options: Any) -> None:
        super().__init__(connection, **options)
        self._transport = connection
        self._consumer: JobConsumer | None = None
        self._capacity = MAX_RECEIPTS
        self._callbacks: dict[str, tuple[Callable[[Any], None], bool]] = {}
        """The callback of each consumed queue, and whether its messages need no acknowledgment."""
        self._unacknowledged: dict[str, Job] = {}

    # Declarations

    def exchange_declare(self, exchange: str | None = None, type: str = "direct", *args: Any, **options: Any) -> None:
        if type not in (None, "direct", "topic"):
            raise NotImplementedError(
                f"Sprawl does not support the {type} exchange {exchange}, so Celery's remote control (inspect, "
                "control, revoke) and broadcast queues are not available"
            )
        super().exchange_declare(exchange, type, *args, **options)

    def prepare_queue_arguments(self, arguments: Mapping[str, Any], **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        if passive and queue:
            try:
                return queue_declare_ok_t(queue, self._size(queue), 0)
            except SprawlError as problem:
                if problem.status != 404:
                    raise
                raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "queue_declare", "404") from problem
        if not queue or options.get("auto_delete") or options.get("exclusive"):
            raise NotImplementedError(
                f"Sprawl does not support the temporary queue {queue}, so remote control, the result backend rpc://, "
                "worker_direct and event monitors such as Flower are not available"
            )
        if unsupported := (options.get("arguments") or {}).keys() - {"x-queue-type"}:
            raise NotImplementedError(f"Sprawl does not support {', '.join(sorted(unsupported))} of queue {queue}")
        self._transport.declared(queue)
        return queue_declare_ok_t(queue, 0, 0)  # counting the jobs would delay each new connection

    def _size(self, queue: str) -> int:
        return self._transport.queue(queue).size()

    def _purge(self, queue: str) -> int:
        try:
            return self._transport.queue(queue).purge()
        except SprawlError as problem:
            if problem.status != 404:
                raise
            return 0

    # Publishing

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **options: Any) -> None:
        is_event = message["properties"].get("delivery_mode") == _TRANSIENT and "task" not in message["headers"]
        if not is_event and not self._lookup(exchange, routing_key):
            raise NotImplementedError(
                f"this connection has declared no queue for exchange {exchange} and routing key {routing_key}, and "
                "Sprawl stores no bindings: specify the task's queue"
            )
        super().basic_publish(message, exchange, routing_key, **options)

    def _put(self, queue: str, message: Mapping[str, Any], **_: Any) -> None:
        target = self._transport.declared(queue)
        eta = message["headers"].get("eta")
        due = datetime.fromisoformat(eta) if isinstance(eta, str) else None
        # Only the worker knows the time zone of a naive time, so it holds such a task itself.
        if due is not None and due.tzinfo is not None and due > datetime.now(UTC):
            target.schedule(dumps(message), due, id=message["properties"]["delivery_tag"])
        else:
            target.send(dumps(message))

    # Consuming

    @property
    def _jobs(self) -> JobConsumer:
        if self._consumer is None:
            self._consumer = JobConsumer(self._transport.brokers, self._transport.inbox_of(self), self._capacity)
        return self._consumer

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._capacity = prefetch_count or MAX_RECEIPTS
        if self._consumer is not None:
            self._consumer.set_capacity(self._capacity)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **_: Any
    ) -> None:
        self._tag_to_queue[consumer_tag] = queue
        self._callbacks[queue] = callback, no_ack
        self._jobs.subscribe(queue)

    def basic_cancel(self, consumer_tag: str) -> None:
        queue = self._tag_to_queue.pop(consumer_tag, None)
        if self._callbacks.pop(queue, None) and self._consumer is not None:
            self._consumer.unsubscribe(queue)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        while jobs := self._jobs.receive(queue, 1, 0):
            if (message := self._message_of(jobs[0], no_ack)) is not None:
                return message
        return None

    def deliver(self, job: Job) -> None:
        if self._consumer is None:  # closing has returned the job
            return
        if job.queue not in self._callbacks:
            self._consumer.finish(job, UNTRIED)
            return
        callback, no_ack = self._callbacks[job.queue]
        if (message := self._message_of(job, no_ack)) is not None:
            callback(message)

    def _message_of(self, job: Job, no_ack: bool) -> Any:
        """Returns None for a job that kombu has not written, which becomes a dead letter."""
        try:
            payload = loads(job.value)
            payload["properties"]["delivery_tag"] = job.receipt
            payload["properties"]["delivery_info"]["redelivered"] = job.attempt > 1
            message = self.Message(payload, channel=self)
        except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as problem:
            log.error("queue %s: a job that is no Celery message becomes a dead letter: %r", job.queue, problem)
            self._jobs.finish(job, REJECT)
            return None
        if no_ack:
            self._jobs.finish(job, ACCEPT)
        else:
            self._unacknowledged[job.receipt] = job
        return message

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple:
            raise NotImplementedError("Sprawl acknowledges each message separately")
        self._finish(delivery_tag, ACCEPT)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        self._finish(delivery_tag, RELEASE if requeue else REJECT)

    def basic_recover(self, requeue: bool = False) -> None:
        for receipt in list(self._unacknowledged):
            self._finish(receipt, UNTRIED)

    def _finish(self, receipt: str, outcome: JobOutcome) -> None:
        job = self._unacknowledged.pop(receipt, None)
        if job is not None and self._consumer is not None:
            self._consumer.finish(job, outcome)

    def close(self) -> None:
        consumer, self._consumer = self._consumer, None
        if consumer is not None:
            consumer.close(self._transport.timeout)
        super().close()


class SprawlTransport(virtual.Transport):
    Channel = SprawlChannel
    can_parse_url = True
    default_port = DEFAULT_PORT
    driver_type = driver_name = "sprawl"
    connection_errors = (*virtual.Transport.connection_errors, BrokersUnavailable)
    implements = virtual.Transport.implements.extend(asynchronous=True)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        tls_files = None
        if client.ssl:  # broker_use_ssl; certificates are always verified
            settings = client.ssl if isinstance(client.ssl, dict) else {}
            tls_files = {name: path for name, path in settings.items() if name != "cert_reqs"}
        self.brokers = BrokerClient(*(client.alt or [client.hostname]), tls_files=tls_files)
        self.timeout = float(client.transport_options.get("timeout", _TIMEOUT_SECONDS))
        self._declared: dict[str, Queue] = {}
        self._inbox: deque[tuple[SprawlChannel, Job | Exception]] = deque()
        self._wakeup: tuple[socket.socket, socket.socket] | None = None
        """The first socket is readable once the consumers' threads have added to the inbox."""
        self._hub: Any = None

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        scheme, _, rest = uri.partition("://")
        login, _, addresses = rest.rpartition("@")
        return uri if include_password or not login else f"{scheme}://{login.partition(':')[0]}:{mask}@{addresses}"

    def queue(self, name: str) -> Queue:
        return Queue(self.brokers, name, timeout=self.timeout)

    def declared(self, name: str) -> Queue:
        """Returns a queue, and creates it if necessary."""
        if name not in self._declared:
            queue = self.queue(name)
            try:
                queue.create()
            except SprawlError as problem:
                if problem.status != 403:
                    raise
                log.info("queue %s must already exist, because this user may not create it: %s", name, problem)
            self._declared[name] = queue
        return self._declared[name]

    def establish_connection(self) -> Any:
        self.brokers.request("GET", "/readyz", seconds=0, response_seconds=self.client.connect_timeout or self.timeout)
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        self.brokers.close()
        if self._wakeup is not None:
            if self._hub is not None:
                self._hub.remove(self._wakeup[0])
            for end in self._wakeup:
                end.close()
        self._wakeup = self._hub = None

    def _sockets(self) -> tuple[socket.socket, socket.socket]:
        if self._wakeup is None:
            self._wakeup = socket.socketpair()
            self._wakeup[1].setblocking(False)
        return self._wakeup

    def inbox_of(self, channel: SprawlChannel) -> Callable[[list[Job] | Exception], None]:
        """Returns the function with which a consumer's thread passes jobs to Celery's."""
        _, writer = self._sockets()

        def add(jobs: list[Job] | Exception) -> None:
            self._inbox.extend((channel, job) for job in (jobs if isinstance(jobs, list) else [jobs]))
            with suppress(OSError):  # a wakeup is already pending, or the connection is closed
                writer.send(b".")

        return add

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._hub = loop
        loop.add_reader(self._sockets()[0], self._deliver_all)

    def _deliver_all(self) -> None:
        self._take_wakeups(0)
        try:
            while self._inbox:
                self._deliver_next()
        finally:
            if self._inbox and self._wakeup is not None:  # a callback has failed
                self._wakeup[1].send(b".")

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._inbox:
            if not self._take_wakeups(None if deadline is None else max(deadline - time.monotonic(), 0)):
                raise TimeoutError
        self._deliver_next()

    def _take_wakeups(self, seconds: float | None) -> bool:
        reader, _ = self._sockets()
        reader.settimeout(seconds)
        try:
            return bool(reader.recv(4096))
        except BlockingIOError, TimeoutError:
            return False

    def _deliver_next(self) -> None:
        channel, job = self._inbox.popleft()
        if isinstance(job, Exception):  # Celery logs a connection error, and declares the queues again
            raise BrokersUnavailable(f"jobs cannot be received: {job}") from job
        channel.deliver(job)
