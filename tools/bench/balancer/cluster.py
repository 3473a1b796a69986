"""Three real brokers on pretend hosts, each limited to the same share of a core."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from tools.bench.cpu_quotas import CpuQuotas
from tools.harness.cluster import RealCluster
from tools.harness.server import call, family
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer
from tools.harness.waiting import until

BROKERS: Final = (1, 2, 3)
_TIMEOUT: Final = 60.0


class EqualBrokers:
    def __init__(self, servers: Mapping[int, SprawlServer], quotas: CpuQuotas) -> None:
        self.servers = servers
        self.bootstrap = ",".join(server.bootstrap for server in servers.values())
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        self._quotas = quotas
        self._workers: set[int] = set()

    def get(self, path: str) -> Any:
        return call(self.servers[BROKERS[0]].http_port, "GET", path)

    def loads(self) -> dict[int, float]:
        """Returns the load of the last ten seconds, for the brokers that report one."""
        return {row["node"]: row["full"] for row in self.get("/v1/load") if row["full"] is not None}

    def create_topic(self, name: str, partitions: int) -> list[int]:
        """Lets the controller place the topic, and returns the leader of each partition."""
        self.admin.create_topics([NewTopic(name, partitions, len(BROKERS))], operation_timeout=_TIMEOUT)[name].result()
        until(f"the leaders of {name}", lambda: len(self.leaders(name)) == partitions, _TIMEOUT)
        return self.leaders(name)

    def leaders(self, name: str) -> list[int]:
        topic = self.admin.list_topics(timeout=_TIMEOUT).topics.get(name)
        return [] if topic is None else [partition.leader for _, partition in sorted(topic.partitions.items())]

    def topic_ids(self, names: Sequence[str]) -> list[UUID]:
        descriptions = self.admin.describe_topics(TopicCollection(list(names)))
        ids = [descriptions[name].result().topic_id for name in names]
        return [
            UUID(bytes=struct.pack(">qq", id_.get_most_significant_bits(), id_.get_least_significant_bits()))
            for id_ in ids
        ]

    def warm_up(self) -> None:
        """Makes the brokers import the balancer's code, which would take seconds on a fraction of a core."""
        call(self.servers[BROKERS[0]].http_port, "POST", "/v1/balancer/plan")
        self.loads()

    def limit(self, cores: float) -> None:
        for server in self.servers.values():
            self._quotas.limit(server.pid, cores)

    def release_workers(self) -> None:
        """Gives the forecaster process a quota of its own, because on a real host it runs on another core."""
        for server in self.servers.values():
            for worker in family(server.pid)[1:]:
                if worker.pid not in self._workers:
                    self._workers.add(worker.pid)
                    self._quotas.limit(worker.pid, 0.5)


@contextmanager
def equal_brokers(directory: Path, settings: Mapping[str, str]) -> Iterator[EqualBrokers]:
    """Starts a new cluster, and kills it in the end. Raises `QuotasUnavailableError`."""
    brokers = RealCluster(directory, {**NO_UNDELETE, **settings}, nodes=len(BROKERS), separate_hosts=True)
    with ExitStack() as stack:
        quotas = stack.enter_context(closing(CpuQuotas()))
        stack.callback(brokers.kill)
        brokers.start()
        cluster = EqualBrokers({node.number: node for node in brokers.nodes}, quotas)
        until("all brokers", lambda: len(cluster.admin.list_topics(timeout=_TIMEOUT).brokers) == len(BROKERS), _TIMEOUT)
        yield cluster
        del cluster.admin  # its threads would keep connecting
