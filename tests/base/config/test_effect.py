"""A setting that claims to act is read somewhere; one that is stored and not obeyed is a bug."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import pytest

import sprawl
import sprawl_protocol
from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.config.definitions import attribute
from sprawl.base.config.topics import TOPIC_DEFINITIONS

READ_THROUGH = {
    "sprawl.accepted.loss": ["accepts_loss"],
    "confluent.schema.registry.url": ["sprawl_schema_registry_url"],
    "sprawl.openid.issuer": ["openid"],
    "sprawl.openid.allowed": ["openid"],
    "sprawl.oauthbearer.groups.claim.name": ["logins"],
    "sprawl.http.path.prefix": ["http_path_prefix"],
    "sprawl.openid.client.id": ["openid"],
    "sprawl.openid.client.secret": ["openid"],
    "sprawl.openid.scopes": ["openid"],
    "sprawl.openid.redirect.url": ["openid"],
    "sprawl.key.format": ["key_settings"],
    "confluent.key.schema.validation": ["schema_rules"],
    "confluent.key.subject.name.strategy": ["schema_rules"],
    "confluent.value.schema.validation": ["schema_rules"],
    "confluent.value.subject.name.strategy": ["schema_rules"],
    "redpanda.key.schema.id.validation": ["schema_rules"],
    "redpanda.key.subject.name.strategy": ["schema_rules"],
    "redpanda.value.schema.id.validation": ["schema_rules"],
    "redpanda.value.subject.name.strategy": ["schema_rules"],
    "sprawl.schema.content.validation": ["schema_rules"],
    "cleanup.policy": ["deletes", "compacts"],
    "compression.gzip.level": ["compression_level"],
    "compression.lz4.level": ["compression_level"],
    "compression.zstd.level": ["compression_level"],
    "internal.segment.bytes": ["max_segment_bytes"],
    "segment.bytes": ["max_segment_bytes"],
    "diskless.segment.ms": ["closing_ms"],
    "local.retention.bytes": ["local_bytes"],
    "local.retention.ms": ["local_ms"],
    "message.timestamp.type": ["log_append_time"],
    "remote.copy.lag.bytes": ["copy_lag_bytes"],
    "remote.copy.lag.ms": ["copy_lag_ms"],
    "sprawl.durability": ["durability"],
    "node.id": ["id"],
    "broker.id": ["id"],
    "log.dir": ["data_dir"],
    "log.dirs": ["data_dir"],
    "listeners": ["endpoints"],
    "inter.broker.listener.name": ["endpoints"],
    "advertised.listeners": ["endpoints"],
    "listener.security.protocol.map": ["endpoints"],
    "controller.listener.names": ["controller_endpoints"],
    "sprawl.http.listener": ["http"],
    "authorizer.class.name": ["has_authorizer"],
    "sprawl.insecure": ["exposed"],
    "sprawl.routing": ["any_node_listeners"],
    "ssl.client.auth": ["asks_for_certificate"],
    "sprawl.seeds": ["seeds"],
    "sprawl.cluster.secret.file": ["secret_file"],
    "sprawl.schema.registry.listener": ["registry_http"],
    "sprawl.table.url": ["table_url"],
    "queued.max.request.bytes": ["request_memory_bytes"],
    "sasl.enabled.mechanisms": ["logins"],
    "sasl.jaas.config": ["logins"],
    "sasl.oauthbearer.allow.unverified.audience": ["logins"],
    "sasl.oauthbearer.allow.unverified.issuer": ["logins"],
    "sasl.oauthbearer.clock.skew.seconds": ["logins"],
    "sasl.oauthbearer.expected.audience": ["logins"],
    "sasl.oauthbearer.expected.issuer": ["logins"],
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": ["logins"],
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": ["logins"],
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": ["logins"],
    "sasl.oauthbearer.jwks.endpoint.url": ["logins"],
    "sasl.oauthbearer.sub.claim.name": ["logins"],
    "sprawl.oauthbearer.allowed.urls": ["logins"],
    "connections.max.reauth.ms": ["logins"],
    "group.consumer.assignors": ["consumer_group_assignors"],
    "group.consumer.session.timeout.ms": ["consumer_group_timeouts"],
    "group.consumer.heartbeat.interval.ms": ["consumer_group_timeouts"],
    "group.consumer.min.session.timeout.ms": ["consumer_group_timeouts"],
    "group.consumer.max.session.timeout.ms": ["consumer_group_timeouts"],
    "group.consumer.min.heartbeat.interval.ms": ["consumer_group_timeouts"],
    "group.consumer.max.heartbeat.interval.ms": ["consumer_group_timeouts"],
    "group.share.min.session.timeout.ms": ["share_group_problem"],
    "group.share.max.session.timeout.ms": ["share_group_problem"],
    "group.share.min.heartbeat.interval.ms": ["share_group_problem"],
    "group.share.max.heartbeat.interval.ms": ["share_group_problem"],
    "group.share.min.assignment.interval.ms": ["share_group_problem"],
    "group.share.max.assignment.interval.ms": ["share_group_problem"],
    "group.share.min.delivery.count.limit": ["share_group_problem"],
    "group.share.max.delivery.count.limit": ["share_group_problem"],
    "group.share.min.record.lock.duration.ms": ["share_group_problem"],
    "group.share.max.record.lock.duration.ms": ["share_group_problem"],
    "group.share.min.partition.max.record.locks": ["share_group_problem"],
    "group.share.max.partition.max.record.locks": ["share_group_problem"],
    "group.streams.min.session.timeout.ms": ["streams_group_problem"],
    "group.streams.max.session.timeout.ms": ["streams_group_problem"],
    "group.streams.min.heartbeat.interval.ms": ["streams_group_problem"],
    "group.streams.max.heartbeat.interval.ms": ["streams_group_problem"],
    "group.streams.min.assignment.interval.ms": ["streams_group_problem"],
    "group.streams.max.assignment.interval.ms": ["streams_group_problem"],
    "group.streams.max.standby.replicas": ["streams_group_problem"],
    "group.streams.min.task.offset.interval.ms": ["streams_group_problem"],
}
"""Keys that the rest of the code reads by a property of another name."""
DECIDED_ON_SETTING = {"group.streams.assignors"}
"""Keys whose only values allowed today mean what happens anyway."""
READ_BY_NAME = {
    "sprawl.weight.ramp": "cluster/controller/brokers.py",
    "sprawl.version": "operations/listings.py",
    "sprawl.link.epochs": "cluster/metadata/mirrors.py",
}
"""Keys that are read by name from the metadata, and where that name stands."""
TOPIC_DEFAULTS = {synonym.name for one in TOPIC_DEFINITIONS.values() for synonym in one.synonyms}
"""Broker keys that act by being topics' defaults."""


_NO_CODE = re.compile(r'"""(?s:.*?)"""|"(?:\\.|[^"\\\n])*"|#.*|^ *(?:from|import) .*', re.MULTILINE)
_ATTRIBUTE = re.compile(r"\.(\w+)")


@cache
def attributes_read() -> frozenset[str]:
    """Every attribute that a module outside sprawl.base.config takes of anything. sprawl_protocol checks batches by the
    topic's settings."""
    roots = [Path(package.__file__).parent for package in (sprawl, sprawl_protocol)]
    modules = [path for root in roots for path in root.rglob("*.py") if path.parent.name != "config"]
    return frozenset(name for path in modules for name in _ATTRIBUTE.findall(_NO_CODE.sub("", path.read_text("utf-8"))))


def readers(name: str) -> list[str]:
    return [word for word in [attribute(name), *READ_THROUGH.get(name, [])] if word in attributes_read()]


@pytest.mark.long
def test_every_topic_setting_that_acts_is_read() -> None:
    acting = {name for name, one in TOPIC_DEFINITIONS.items() if one.acts}
    assert {name for name in acting - DECIDED_ON_SETTING - READ_BY_NAME.keys() if not readers(name)} == set()


def test_every_broker_setting_that_acts_is_read() -> None:
    acting = {name for name, one in BROKER_DEFINITIONS.items() if one.acts}
    others = acting - DECIDED_ON_SETTING - TOPIC_DEFAULTS - READ_BY_NAME.keys()
    assert {name for name in others if not readers(name)} == set()


@pytest.mark.parametrize(("name", "file"), READ_BY_NAME.items())
def test_a_setting_that_is_read_by_name_is_named_there(name: str, file: str) -> None:
    assert f'"{name}"' in (Path(sprawl.__file__).parent / file).read_text("utf-8")
