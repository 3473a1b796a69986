"""Starts clusters of three brokers with the same security settings, which also apply to replication."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)
from confluent_kafka.cimpl import NewTopic

from tools.bench.kafka_dist import answers_kafka, obtain
from tools.bench.versus_kafka.kafka_cluster import KafkaCluster
from tools.certificates import Authority
from tools.harness.server import Server
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer

BROKERS: Final = 3
USER: Final = "app"
PASSWORD: Final = "benchmark-only"
_TOPIC_PREFIX: Final = "bench-"
_TIMEOUT_SECONDS: Final = 180


class ClusterSecurity:
    """A certificate authority, and the broker settings that Sprawl and Kafka share."""

    def __init__(self, directory: Path) -> None:
        authority = Authority()
        self.authority_file = authority.file(directory / "ca.pem")
        self.settings = {
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": (
                f'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" '
                f'password="{PASSWORD}" user_admin="{PASSWORD}" user_{USER}="{PASSWORD}";'
            ),
            "ssl.keystore.location": authority.sign("broker", "127.0.0.1").pem(directory / "broker.pem"),
            "ssl.keystore.type": "PEM",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin",
        }


class SaslSslSprawl(SprawlServer):
    def address_options(self) -> list[str]:
        return ["--listeners", f"SASL_SSL://{self.bootstrap}", "--http", f"127.0.0.1:{self.http_port}"]


class SaslSslKafka(KafkaCluster):
    """Only the controllers use plaintext."""

    def __init__(self, directory: Path, security: ClusterSecurity) -> None:
        super().__init__(obtain(), directory, BROKERS)
        for member in self.members:
            member.settings |= security.settings | {
                "listeners": member.settings["listeners"].replace("PLAINTEXT", "SASL_SSL"),
                "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
                "inter.broker.listener.name": "SASL_SSL",
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": security.authority_file,
                "super.users": "User:admin;User:ANONYMOUS",
                "log.segment.delete.delay.ms": "0",  # otherwise the deletion falls into a later round
            }

    def ready(self) -> bool:
        return answers_kafka(self.controller_port)


def sprawl_server(directory: Path, security: ClusterSecurity | None, build: Path | None = None) -> SprawlServer:
    """Returns a Sprawl cluster that is not started yet. `build` replaces this process's PYTHONPATH."""
    if security is None:
        server = SprawlServer(directory, settings=NO_UNDELETE, nodes=BROKERS)
    else:
        server = SaslSslSprawl(directory, settings=NO_UNDELETE | security.settings, nodes=BROKERS)

    if build is not None:
        server.environment = {"PYTHONPATH": str(build.resolve())}
    return server


class BenchmarkCluster:
    """A started cluster, in which ACLs let `USER` produce and consume."""

    def __init__(self, server: Server, security: ClusterSecurity | None) -> None:
        self.server = server
        self.authority_file = "" if security is None else security.authority_file
        self._topic_numbers = itertools.count()

        settings = {"bootstrap.servers": server.bootstrap, "log_level": "0"}
        if security is not None:
            settings |= {
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": security.authority_file,
                "sasl.mechanism": "PLAIN",
                "sasl.username": "admin",
                "sasl.password": PASSWORD,
            }
        self._admin = AdminClient({**settings})

        self._wait_for_brokers()
        if security is not None:
            self._allow(AclOperation.READ)
            self._allow(AclOperation.WRITE)

    @contextmanager
    def topic(self, partitions: int, config: Mapping[str, str]) -> Iterator[str]:
        name = f"{_TOPIC_PREFIX}{next(self._topic_numbers)}"
        topic = NewTopic(name, partitions, BROKERS, config={"min.insync.replicas": "2", **config})
        self._admin.create_topics([topic], request_timeout=_TIMEOUT_SECONDS)[name].result()
        yield name
        self._admin.delete_topics([name], request_timeout=_TIMEOUT_SECONDS)[name].result()

    def _wait_for_brokers(self) -> None:
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while len(self._admin.list_topics(timeout=_TIMEOUT_SECONDS).brokers) < BROKERS:
            if time.monotonic() > deadline:
                raise TimeoutError(f"fewer than {BROKERS} brokers after {_TIMEOUT_SECONDS} s")
            time.sleep(0.5)

    def _allow(self, operation: AclOperation) -> None:
        resource = (ResourceType.TOPIC, _TOPIC_PREFIX, ResourcePatternType.PREFIXED)
        binding = AclBinding(*resource, f"User:{USER}", "*", operation, AclPermissionType.ALLOW)
        self._admin.create_acls([binding])[binding].result()
