"""Kafka's broker settings that have no effect in Sprawl, with the reasons.

They are accepted so that a Kafka configuration works unchanged. One warning at startup lists them, and DescribeConfigs
returns their values. The list is loaded on demand.

Settings that are dynamic in Kafka can be changed here too, because operators' scripts stop at an error. Settings for
TLS, SASL and principals are the exception, so that a script cannot appear to have secured something. SASL timeouts are
not security settings, and can be changed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from typing import Final

from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.config.definitions import PASSWORD, ConfigType, Definition, InvalidValueError, Value
from sprawl.base.config.listeners import CONNECTION_LIMITS, TLS_STORES, plain_key

_KEYS: Final = {
    "Sprawl cannot load Java classes": """
alter.config.policy.class.name CLASS null
client.quota.callback.class CLASS null
config.providers LIST dynamic
create.topic.policy.class.name CLASS null
group.share.dlq.manager.class.name STRING org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager internal
group.share.persister.class.name STRING org.apache.kafka.server.share.persister.DefaultStatePersister internal
group.streams.topology.description.plugin.class CLASS null
kafka.metrics.reporters LIST
metric.reporters LIST org.apache.kafka.common.metrics.JmxReporter dynamic
principal.builder.class CLASS org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder
remote.log.metadata.manager.class.name STRING org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager
remote.log.metadata.manager.class.path STRING null
remote.log.storage.manager.class.name STRING null
remote.log.storage.manager.class.path STRING null
security.providers STRING null
""",  # noqa: E501 - a Java class name
    "two-phase commit (KIP-939) is not supported, and is still unfinished in Kafka": """
transaction.two.phase.commit.enable BOOLEAN false
""",
    "throttling of replication and of the cloud tier does not use quota windows": """
alter.log.dirs.replication.quota.window.num INT 11
alter.log.dirs.replication.quota.window.size.seconds INT 1
remote.log.manager.copy.quota.window.num INT 11
remote.log.manager.copy.quota.window.size.seconds INT 1
remote.log.manager.fetch.quota.window.num INT 11
remote.log.manager.fetch.quota.window.size.seconds INT 1
replication.quota.window.num INT 11
replication.quota.window.size.seconds INT 1
""",
    "a broker uses one connection to each leader": """
num.replica.fetchers INT 1 dynamic
""",
    "connections between brokers have fixed timeouts": """
replica.socket.receive.buffer.bytes INT 65536
replica.socket.timeout.ms INT 30000
request.timeout.ms INT 30000
socket.connection.setup.timeout.max.ms LONG 30000
socket.connection.setup.timeout.ms LONG 10000
""",
    "a broker stores high watermarks every 5 seconds": """
replica.high.watermark.checkpoint.interval.ms LONG 5000
""",
    "unclean elections are held immediately if they are enabled": """
unclean.leader.election.interval.ms LONG 300000 internal
""",
    "each broker has one event loop instead of thread pools": """
background.threads INT 10 dynamic
group.coordinator.background.threads INT 2
group.coordinator.threads INT 4
log.cleaner.threads INT 1 dynamic
num.io.threads INT 8 dynamic
num.network.threads INT 3 dynamic
num.recovery.threads.per.data.dir INT 2 dynamic
num.replica.alter.log.dirs.threads INT null
remote.log.manager.copier.thread.pool.size INT 10 dynamic
remote.log.manager.expiration.thread.pool.size INT 10 dynamic
remote.log.manager.follower.thread.pool.size INT 2 dynamic
remote.log.manager.thread.pool.size INT 2
remote.log.reader.threads INT 10 dynamic
share.coordinator.threads INT 1
""",
    "the metadata quorum adapts its timeouts, and finds its voters automatically": """
controller.quorum.append.linger.ms INT 25
controller.quorum.auto.join.enable BOOLEAN false
controller.quorum.bootstrap.servers LIST
controller.quorum.election.backoff.max.ms INT 1000
controller.quorum.election.timeout.ms INT 1000
controller.quorum.fetch.max.bytes INT 1048576
controller.quorum.fetch.snapshot.max.bytes INT 1048576
controller.quorum.fetch.timeout.ms INT 2000
controller.quorum.request.timeout.ms INT 2000
controller.quorum.retry.backoff.ms INT 20
controller.quorum.voters LIST
controller.socket.timeout.ms INT 30000
early.start.listeners LIST null
initial.broker.registration.timeout.ms INT 60000
metadata.max.idle.interval.ms INT 500
""",
    "the broker uses OpenSSL, and brokers identify each other by the cluster's secret": """
ssl.endpoint.identification.algorithm STRING https
ssl.engine.factory.class CLASS null
ssl.keymanager.algorithm STRING SunX509
ssl.protocol STRING TLSv1.3
ssl.provider STRING null
ssl.secure.random.implementation STRING null
ssl.trustmanager.algorithm STRING PKIX
""",
    "GSSAPI is not supported, and brokers use the cluster's secret to authenticate": """
sasl.client.callback.handler.class CLASS null
sasl.kerberos.kinit.cmd STRING /usr/bin/kinit
sasl.kerberos.min.time.before.relogin LONG 60000 dynamic
sasl.kerberos.principal.to.local.rules LIST DEFAULT
sasl.kerberos.service.name STRING null
sasl.kerberos.ticket.renew.jitter DOUBLE 0.05 dynamic
sasl.kerberos.ticket.renew.window.factor DOUBLE 0.8 dynamic
sasl.login.callback.handler.class CLASS null
sasl.login.class CLASS null
sasl.login.connect.timeout.ms INT null
sasl.login.read.timeout.ms INT null
sasl.login.refresh.buffer.seconds SHORT 300 dynamic
sasl.login.refresh.min.period.seconds SHORT 60 dynamic
sasl.login.refresh.window.factor DOUBLE 0.8 dynamic
sasl.login.refresh.window.jitter DOUBLE 0.05 dynamic
sasl.login.retry.backoff.max.ms LONG 10000
sasl.login.retry.backoff.ms LONG 100
sasl.mechanism.controller.protocol STRING GSSAPI
sasl.mechanism.inter.broker.protocol STRING GSSAPI
sasl.oauthbearer.assertion.algorithm STRING RS256
sasl.oauthbearer.assertion.claim.aud STRING null
sasl.oauthbearer.assertion.claim.exp.seconds INT 300
sasl.oauthbearer.assertion.claim.iss STRING null
sasl.oauthbearer.assertion.claim.jti.include BOOLEAN false
sasl.oauthbearer.assertion.claim.nbf.seconds INT 60
sasl.oauthbearer.assertion.claim.sub STRING null
sasl.oauthbearer.assertion.file STRING null
sasl.oauthbearer.assertion.private.key.file STRING null
sasl.oauthbearer.assertion.private.key.passphrase PASSWORD null
sasl.oauthbearer.assertion.template.file STRING null
sasl.oauthbearer.client.credentials.client.id STRING null
sasl.oauthbearer.client.credentials.client.secret PASSWORD null
sasl.oauthbearer.jwt.retriever.class CLASS org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever
sasl.oauthbearer.jwt.validator.class CLASS org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator
sasl.oauthbearer.scope STRING null
sasl.oauthbearer.scope.claim.name STRING scope
sasl.oauthbearer.token.endpoint.url STRING null
sasl.server.callback.handler.class CLASS null
security.inter.broker.protocol STRING PLAINTEXT
""",
    "only used by Kafka's own tests": """
controller.performance.always.log.threshold.ms LONG 2000 internal
controller.performance.sample.period.ms LONG 60000 internal
server.max.startup.time.ms LONG 9223372036854775807 internal
unstable.feature.versions.enable BOOLEAN false internal
""",
    "a broker has one data directory, and stops if that directory fails": """
cordoned.log.dirs LIST dynamic
log.dir.failure.timeout.ms LONG 30000
""",
    "the broker removes delayed requests when they complete, and needs no purge": """
delete.records.purgatory.purge.interval.requests INT 1
fetch.purgatory.purge.interval.requests INT 1000
producer.purgatory.purge.interval.requests INT 1000
share.fetch.purgatory.purge.interval.requests INT 1000
""",
    "share groups have only one assignor": """
group.share.assignor.offload.enable BOOLEAN true internal
group.share.assignors LIST simple
""",
    "the cloud tier has its own settings, with the prefix sprawl.tier.": """
follower.fetch.last.tiered.offset.enable BOOLEAN false dynamic
remote.log.index.file.cache.total.size.bytes LONG 1073741824 dynamic
remote.log.index.file.cache.ttl.ms LONG 900000 internal
remote.log.manager.copy.max.bytes.per.second LONG 9223372036854775807 dynamic
remote.log.manager.fetch.max.bytes.per.second LONG 9223372036854775807 dynamic
remote.log.manager.task.retry.backoff.max.ms LONG 30000 internal
remote.log.manager.task.retry.backoff.ms LONG 500 internal
remote.log.manager.task.retry.jitter DOUBLE 0.2 internal
remote.log.metadata.custom.metadata.max.bytes INT 128
remote.log.metadata.manager.impl.prefix STRING rlmm.config.
remote.log.metadata.manager.listener.name STRING null
remote.log.reader.max.pending.tasks INT 100
remote.log.storage.manager.impl.prefix STRING rsm.config.
""",
    "the limits of this interval are fixed at Kafka's defaults": """
group.consumer.max.assignment.interval.ms INT 15000
group.consumer.min.assignment.interval.ms INT 0
""",
    "coordinators run on the broker's event loop, and write without delay": """
group.coordinator.append.linger.ms INT -1
group.coordinator.cached.buffer.max.bytes INT 1048588 dynamic
group.coordinator.rebalance.protocols LIST classic,consumer,streams
offsets.load.buffer.size INT 5242880
offsets.topic.compression.codec INT 0
share.coordinator.append.linger.ms INT -1
share.coordinator.cached.buffer.max.bytes INT 1048588 dynamic
share.coordinator.cold.partition.snapshot.interval.ms INT 300000 internal
share.coordinator.load.buffer.size INT 5242880
share.coordinator.snapshot.update.records.per.snapshot INT 500
share.coordinator.state.topic.compression.codec INT 0
share.coordinator.state.topic.prune.interval.ms INT 300000 internal
transaction.state.log.load.buffer.size INT 5242880
""",
    "snapshots keep the metadata log small": """
internal.metadata.delete.delay.millis LONG 60000 internal
internal.metadata.log.segment.bytes INT null internal
internal.metadata.max.batch.size.in.bytes INT 8388608 internal
metadata.log.dir STRING null
metadata.log.segment.ms LONG 604800000
metadata.max.retention.bytes LONG 104857600
metadata.max.retention.ms LONG 604800000
""",
    "metrics are counters at /metrics, and the monitoring system computes rates": """
kafka.metrics.polling.interval.secs INT 10
metrics.num.samples INT 2
metrics.recording.level STRING INFO
metrics.sample.window.ms LONG 30000
""",
    "compaction has no separate read buffer, and uses all of its memory for keys": """
log.cleaner.io.buffer.load.factor DOUBLE 0.9 dynamic
log.cleaner.io.buffer.size INT 524288 dynamic
""",
    "recovery reads these offsets from the log": """
log.flush.offset.checkpoint.interval.ms INT 60000
log.flush.start.offset.checkpoint.interval.ms INT 60000
log.initial.task.delay.ms LONG 30000 internal
""",
    "every process is a broker, and the cluster selects its voters": """
process.roles LIST
""",
    "partitions expire producer state as needed, without a periodic check": """
producer.id.expiration.check.interval.ms INT 600000 internal
""",
    "the operating system sizes socket buffers": """
socket.receive.buffer.bytes INT 102400
socket.send.buffer.bytes INT 102400
""",
}


@cache
def inert_definitions() -> Mapping[str, Definition]:
    definitions: dict[str, Definition] = {}
    for reason, lines in _KEYS.items():
        for line in lines.split("\n"):
            if line:
                definition = _definition(line, reason)
                definitions[definition.name] = definition
    return definitions


def custom_definition(name: str) -> Definition | None:
    """Returns the definition for an unknown broker key, or for a per-listener limit or certificate.

    Kafka keeps unknown keys for plugins, and never reveals their values. Returns None for a key with Sprawl's own
    prefix, which can only be a typo.
    """
    if name.startswith("sprawl."):
        return None
    plain = plain_key(name)
    if plain in CONNECTION_LIMITS or plain in TLS_STORES:
        return replace(BROKER_DEFINITIONS[plain], name=name, dynamic=True)
    reason = "unknown setting"
    dynamic = plain is None  # not TLS or SASL of one listener
    return Definition(name, PASSWORD, None, f"No effect: {reason}.", inert=reason, dynamic=dynamic)


def _definition(line: str, reason: str) -> Definition:
    """Parses a line: key, type, default (`null`, or nothing for an empty one), and flags.

    The flags are `dynamic` for settings that Kafka changes while brokers run, and `internal` for hidden ones.
    """
    name, kind, *rest = line.split(" ")
    internal = rest[-1:] == ["internal"]
    rest = rest[:-1] if internal else rest
    dynamic = rest[-1:] == ["dynamic"]
    text = " ".join(rest[:-1] if dynamic else rest)
    plain = Definition(name, ConfigType[kind], None, f"No effect: {reason}.", None, (), reason, internal, dynamic)
    default: Value = None
    if text != "null":
        try:
            default = plain.parse(text)
        except InvalidValueError:
            default = text
    return replace(plain, default=default)


_ADDRESS: Final = "removed in Kafka 3: use listeners=PLAINTEXT://HOST:PORT"
_ADVERTISED: Final = "removed in Kafka 3: use advertised.listeners=PLAINTEXT://HOST:PORT"
_PLUGIN: Final = "a setting of a Java plugin, which Sprawl cannot load"
_NUMBERS: Final = "use node.id"
_FORMAT: Final = "records are kept in Kafka's current format, and clients of any version since 0.11 can read them"
_QUOTAS: Final = "removed in Kafka 3: use sprawl-admin quota alter --user '*'"

_FOREIGN_KEYS: Final = {
    "port": _ADDRESS,
    "host.name": _ADDRESS,
    "advertised.host.name": _ADVERTISED,
    "advertised.port": _ADVERTISED,
    "control.plane.listener.name": "brokers reach each other through the first listener",
    "inter.broker.protocol.version": "brokers choose their protocol automatically",
    "log.message.format.version": _FORMAT,
    "log.message.downconversion.enable": _FORMAT,
    "log.message.timestamp.difference.max.ms": (
        "removed in Kafka 4: use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms"
    ),
    "log.cleanup.interval.mins": "removed in Kafka: use log.retention.check.interval.ms",
    "leader.imbalance.per.broker.percentage": "leadership always returns to the preferred replica once it is in sync",
    "controlled.shutdown.max.retries": "use sprawl.shutdown.timeout.ms",
    "controlled.shutdown.retry.backoff.ms": "use sprawl.shutdown.timeout.ms",
    "offsets.commit.required.acks": "commits wait for all in-sync replicas",
    "broker.id.generation.enable": _NUMBERS,
    "reserved.broker.max.id": _NUMBERS,
    "quota.producer.default": _QUOTAS,
    "quota.consumer.default": _QUOTAS,
    "delegation.token.master.key": "removed in Kafka 4: use delegation.token.secret.key",
}
_BEGINNINGS: Final = {
    "zookeeper.": "Sprawl needs no ZooKeeper: brokers store the metadata, and find each other with sprawl.seeds",
    "password.encoder.": "it protects secrets in ZooKeeper, which Sprawl does not use",
    "listener.name.": "only TLS, SASL, connection limits, proxies and sprawl.routing can differ between listeners",
    "config.providers.": "Sprawl cannot load Java classes",
    "remote.log.metadata.": "use sprawl.tier.url to configure the tier",
    "rlmm.config.": "use sprawl.tier.url to configure the tier",
    "rsm.config.": "use sprawl.tier.url to configure the tier",
    "confluent.": "a setting of Confluent Server, not of Kafka",
    "cruise.control.": _PLUGIN,
    "kafka.csv.metrics.": "metrics are served at /metrics",
    "prometheus.metrics.": "metrics are served at /metrics",
    "strimzi.": _PLUGIN,
}


def explain(key: str) -> str | None:
    """Explains a key that belongs to an older Kafka than 4.4, to another vendor, or to a Java plugin.

    Long-lived configuration files have many such keys. Returns None for an unrecognized key.
    """
    reason = _FOREIGN_KEYS.get(key)
    return reason or next((why for beginning, why in _BEGINNINGS.items() if key.startswith(beginning)), None)
