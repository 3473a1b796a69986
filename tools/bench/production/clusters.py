"""Starts clusters with the same security settings, which also apply to replication."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from confluent_kafka.cimpl import NewTopic, TopicPartition

from tools.bench.kafka_cluster import KafkaCluster
from tools.bench.kafka_dist import answers_kafka, obtain
from tools.harness.certificates import Authority
from tools.harness.server import Server
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer
from tools.harness.waiting import until

USER: Final = "app"
PASSWORD: Final = "benchmark-only"
PREFIX: Final = "bench-"
"""The start of all topic names, group IDs and transactional IDs."""
_TIMEOUT_SECONDS: Final = 180


class ClusterSecurity:
    """A certificate authority, and the broker settings that Sprawl and Kafka share."""

    def __init__(self, directory: Path, *, rsa: bool = False) -> None:
        authority = Authority()
        self.authority_file = authority.file(directory / "ca.pem")
        self.settings = {
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": (
                f'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" '
                f'password="{PASSWORD}" user_admin="{PASSWORD}" user_{USER}="{PASSWORD}";'
            ),
            "ssl.keystore.location": authority.sign("broker", "127.0.0.1", rsa=rsa).pem(directory / "broker.pem"),
            "ssl.keystore.type": "PEM",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin",
        }


class SaslSslSprawl(SprawlServer):
    def address_options(self) -> list[str]:
        return ["--listeners", f"SASL_SSL://{self.bootstrap}", "--http", f"127.0.0.1:{self.http_port}"]


class SaslSslKafka(KafkaCluster):
    """Only the controllers use plaintext."""

    def __init__(self, directory: Path, security: ClusterSecurity, brokers: int) -> None:
        super().__init__(obtain(), directory, brokers)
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
                "offsets.topic.replication.factor": str(brokers),
                "transaction.state.log.replication.factor": str(brokers),
                "transaction.state.log.min.isr": str(min(2, brokers)),
            }

    def ready(self) -> bool:
        return answers_kafka(self.controller_port)


def sprawl_server(
    directory: Path, security: ClusterSecurity | None, brokers: int, build: Path | None = None
) -> SprawlServer:
    """Returns a Sprawl cluster that is not started yet. `build` replaces this process's PYTHONPATH."""
    if security is None:
        server = SprawlServer(directory, settings=NO_UNDELETE, nodes=brokers)
    else:
        server = SaslSslSprawl(directory, settings=NO_UNDELETE | security.settings, nodes=brokers)

    if build is not None:
        server.environment = {"PYTHONPATH": str(build.resolve())}
    return server


class BenchmarkCluster:
    """A started cluster, in which ACLs let `USER` produce and consume."""

    def __init__(self, server: Server, security: ClusterSecurity | None, brokers: int) -> None:
        self.server = server
        self.uses_scram = False
        self._brokers = brokers
        self.authority_file = "" if security is None else security.authority_file
        self._name_numbers = itertools.count()

        settings = {"bootstrap.servers": server.bootstrap, "log_level": "0"}
        if security is not None:
            settings |= {
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": security.authority_file,
                "sasl.mechanism": "PLAIN",
                "sasl.username": "admin",
                "sasl.password": PASSWORD,
            }
        self.admin_settings = settings
        self.admin = AdminClient({**settings})

        self._wait_for_brokers()
        if security is not None:
            self._allow(AclOperation.READ, ResourceType.TOPIC)
            self._allow(AclOperation.WRITE, ResourceType.TOPIC)
            self._allow(AclOperation.READ, ResourceType.GROUP)
            self._allow(AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID)

    def new_name(self) -> str:
        return f"{PREFIX}{next(self._name_numbers)}"

    @contextmanager
    def topic(self, partitions: int, config: Mapping[str, str]) -> Iterator[str]:
        name = self.new_name()
        self.create_topics({name: partitions}, config)
        yield name
        self.admin.delete_topics([name], request_timeout=_TIMEOUT_SECONDS)[name].result()

    def create_topics(self, partitions: Mapping[str, int], config: Mapping[str, str]) -> None:
        """Creates topics with a replica on each broker, and waits until their leaders serve them."""
        config = {"min.insync.replicas": str(min(2, self._brokers)), **config}
        topics = [NewTopic(name, count, self._brokers, config=config) for name, count in partitions.items()]
        for creation in self.admin.create_topics(topics, request_timeout=_TIMEOUT_SECONDS).values():
            creation.result()
        try:
            until("the leaders of the new topics", lambda: not self._offset_errors(partitions), _TIMEOUT_SECONDS)
        except TimeoutError as error:
            error.add_note(f"{type(self.server).__name__} responds with {self._offset_errors(partitions)}")
            raise

    def switch_to_scram(self) -> None:
        """Makes later clients authenticate with SCRAM-SHA-256, which the brokers must have enabled."""
        credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
        upsertion = UserScramCredentialUpsertion(USER, credential, PASSWORD.encode())
        self.admin.alter_user_scram_credentials([upsertion])[USER].result()
        self.uses_scram = True

    def _offset_errors(self, partitions: Mapping[str, int]) -> set[str]:
        self.admin.list_topics(timeout=30)  # librdkafka remembers if a lagging broker did not know a topic yet
        wanted = [TopicPartition(name, index) for name, count in partitions.items() for index in range(count)]
        offsets = self.admin.list_offsets(dict.fromkeys(wanted, OffsetSpec.latest()), request_timeout=30)
        return {str(error) for offset in offsets.values() if (error := offset.exception())}

    def _wait_for_brokers(self) -> None:
        def have_registered() -> bool:
            return len(self.admin.list_topics(timeout=_TIMEOUT_SECONDS).brokers) == self._brokers

        until(f"{self._brokers} brokers", have_registered, _TIMEOUT_SECONDS)

    def _allow(self, operation: AclOperation, resource_type: ResourceType) -> None:
        resource = (resource_type, PREFIX, ResourcePatternType.PREFIXED)
        binding = AclBinding(*resource, f"User:{USER}", "*", operation, AclPermissionType.ALLOW)
        self.admin.create_acls([binding])[binding].result()
