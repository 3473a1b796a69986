"""Valid values for the fields of requests, so that an odd value is the only reason to reject a request.

A new route or API needs no entry if the shared values make its request valid. Otherwise the run reports that the
request is rejected, and `EXAMPLES` needs a line for it.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

from sprawl_protocol.records import Record, build_batch
from tools.odd_values.clients import PLAIN_LOGIN, UncheckedClient
from tools.odd_values.cluster import LINK_SOURCE, PASSWORD, USER, ClusterUnderTest
from tools.odd_values.endpoints import EndpointReply, ReplyKind, RequestEndpoint
from tools.odd_values.variants import NULL, OMITTED, Values, build_request
from tools.simulate.cluster import CLUSTER_ID

_SETUP_SECONDS: Final = 60.0
_SETUP_PAUSE: Final = 0.1
_COORDINATOR_LOAD_SECONDS: Final = 2.0
_TOPIC, _GROUP = 2, 32
"""Kafka's numbers for the types of resources with settings."""


class SetupError(Exception):
    """The cluster rejects a valid request that prepares an example."""


class ExampleSetup:
    """Creates the topics, groups and other resources to which the examples refer."""

    def __init__(
        self,
        endpoints: Mapping[str, RequestEndpoint],
        cluster: ClusterUnderTest,
        client: UncheckedClient,
        source: UncheckedClient,
    ) -> None:
        self.source = source
        """A client of the cluster that links follow."""
        self.created_once: dict[object, Values] = {}
        self._endpoints = endpoints
        self._cluster = cluster
        self.client = client
        """Prepares the resources. It is the client of the request itself, because a share session has one broker."""
        self._numbers = itertools.count()
        self._shared: Values = _CONSTANTS

    async def create_shared_resources(self) -> None:
        self._shared = {**self._shared, **await _topic(self, "orders")}
        self._shared = {**self._shared, **await _committed_group(self, "billing")}
        self._shared = {**self._shared, **await _subject(self, "orders-value")}
        await self.call("CreateTopics", {"topics.name": "followed"}, _NEW_TOPIC, client=self.source)
        await _producer(self)  # creates the topics of the transaction and share coordinators
        await _share_group(self)
        await asyncio.sleep(_COORDINATOR_LOAD_SECONDS)

    def new_name(self) -> str:
        return f"name{next(self._numbers)}-"

    async def values_of(self, example: RequestExample) -> Values:
        values = dict(self._shared)
        for part in example.parts:
            values |= await part(self) if callable(part) else part
        await self._cluster.until_brokers_agree()
        return {field: self.new_name() if value is NEW_NAME else value for field, value in values.items()}

    async def accepts(self, endpoint_name: str, *parts: Values) -> bool:
        endpoint = self._endpoints[endpoint_name]
        request = build_request(endpoint.schema, await self.values_of(RequestExample(parts)))
        return (await endpoint.send(self.client, request)).kind is ReplyKind.ACCEPTED

    async def call(self, endpoint_name: str, *parts: Values, client: UncheckedClient | None = None) -> Any:
        """Returns the response. Retries, because coordinators and leaders take a moment. Raises `SetupError`."""
        endpoint = self._endpoints[endpoint_name]
        request = build_request(endpoint.schema, await self.values_of(RequestExample(parts)))
        reply: EndpointReply | None = None
        try:
            async with asyncio.timeout(_SETUP_SECONDS):
                while (reply := await endpoint.send(client or self.client, request)).kind is not ReplyKind.ACCEPTED:
                    await asyncio.sleep(_SETUP_PAUSE)
        except (TimeoutError, ConnectionError) as error:
            raise SetupError(f"{endpoint_name}: {reply or repr(error)}") from None
        return reply.body


ExamplePart = Values | Callable[[ExampleSetup], Awaitable[Values]]
NEW_NAME: Final = object()
"""A value that stands for a name that has not been used yet."""


@dataclass(frozen=True, slots=True)
class RequestExample:
    parts: tuple[ExamplePart, ...] = ()
    """Later parts override earlier ones. Functions run again after an accepted request, which may use up resources."""
    status: str = ""
    """An error that also counts as success, because the handler has found nothing to do in this cluster."""


_BATCH: Final = bytes(build_batch([Record(0, 1_750_000_000_000, b"key", b'{"id": 1}')]))
_CONSTANTS: Final[Values] = {
    **dict.fromkeys(("timeout_ms", "rebalance_timeout_ms", "session_timeout_ms", "transaction_timeout_ms"), 30_000),
    **dict.fromkeys(("max_bytes", "partition_max_bytes"), 10_000),
    **dict.fromkeys(("broker", "broker_id", "broker_ids"), 1),
    "replica_id": -1,
    "acks": -1,
    "partition_data.records": _BATCH,
    "path.key": "key",
    "connector": "sink",
    "principal": "User:ann",
    "host": "*",
    "principal_type": "User",
    "principal_name": "ann",
    "value.schema": "orders-value",
    "key.schema": "orders-value",
    "text": '{"id": 1}',
    "base64": "eA==",
    "path.version": "1",
}
_NEW_TOPIC: Final = {"num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
_SETTING: Final = {"configs.name": "retention.ms", "configs.value": "86400000"}


def _topic_values(name: str, topic_id: UUID) -> Values:
    names = (
        "topic",
        "topics",
        "topic_name",
        "topics.name",
        "topic_data.name",
        "topic_names",
        "resource_name",
        "source_topics",
    )
    return {
        **dict.fromkeys((*names, "v3_and_below_topics.name", "subscribed_topic_names", "read", "write"), name),
        "topic_id": topic_id,
    }


def _group_values(name: str) -> Values:
    return dict.fromkeys(("group", "groups", "group_id", "group_ids", "groups_names"), name)


async def _empty_topic(setup: ExampleSetup) -> Values:
    created = (await setup.call("CreateTopics", _NEW_TOPIC, {"topics.name": NEW_NAME})).topics[0]
    return _topic_values(created.name, created.topic_id)


async def _topic(setup: ExampleSetup, name: str = "", configs: Values | None = None) -> Values:
    """Creates a topic with one record, and a replica on each broker."""
    name = name or setup.new_name()
    created = await setup.call("createTopic", {"body.name": name, "configs": configs or OMITTED})
    values = _topic_values(name, UUID(created["id"]))
    await setup.call("Produce", values)
    return values


async def _compacted_topic(setup: ExampleSetup) -> Values:
    return await _topic(setup, configs={"cleanup.policy": "compact"})


async def _delay_topic(setup: ExampleSetup) -> Values:
    return await _topic(setup, configs={"sprawl.deliver.to": "orders", "sprawl.deliver.after.ms": "86400000"})


async def _job_queue(setup: ExampleSetup) -> Values:
    name = setup.new_name()
    await setup.call("createQueue", {"body.name": name, "configs": OMITTED})
    return {"queue": name}


async def _table_topic(setup: ExampleSetup) -> Values:
    values = await _topic(setup, configs={"sprawl.table.mode": "key_value"})
    await setup.call("Iceberg table", values)
    return values


async def _deleted_topic(setup: ExampleSetup) -> Values:
    values = await _topic(setup)
    await setup.call("deleteTopic", values)
    return values


async def _dead_letter(setup: ExampleSetup) -> Values:
    values = await _topic(setup)
    await setup.call(
        "produce", values, {"headers": True, "headers.name": "__dlq.errors.topic", "headers.value": "orders"}
    )
    return {**values, "offset": 1}


async def _committed_group(setup: ExampleSetup, name: str = "") -> Values:
    values = _group_values(name or setup.new_name())
    await setup.call("FindCoordinator", {"coordinator_keys": values["group"]})
    await setup.call("OffsetCommit", values, {"committed_offset": 1})
    return values


async def _committing_member(setup: ExampleSetup) -> Values:
    values = await _stable_member(setup)
    await setup.call("OffsetCommit", values, {"generation_id_or_member_epoch": values["generation_id"]})
    return values


async def _paused_group(setup: ExampleSetup) -> Values:
    values = await _committing_member(setup)
    await setup.call("pauseGroup", values)
    await setup.call("LeaveGroup", values)
    return values


_JOIN: Final = {
    "protocol_type": "consumer",
    "protocols.name": "range",
    "protocols.metadata": b"\0\0\0\0\0\1\0\6orders\xff\xff\xff\xff",
}


async def _classic_member(setup: ExampleSetup) -> Values:
    values = {**_group_values(setup.new_name()), **_JOIN, "group_instance_id": "static", "protocol_name": "range"}
    joined = await setup.call("JoinGroup", values)
    return {**values, "member_id": joined.member_id, "generation_id": joined.generation_id}


async def _stable_member(setup: ExampleSetup) -> Values:
    values = await _classic_member(setup)
    await setup.call("SyncGroup", values)
    return values


_HEARTBEAT: Final = {"group_id": NEW_NAME, "member_id": "AAAAAAAAAAAAAAAAAAAAAQ", "topic_partitions": []}
_STREAMS_JOIN: Final = {
    **{name: [] for name in ("active_tasks", "standby_tasks", "warmup_tasks", "source_topic_regex")},
    **{name: [] for name in ("copartition_groups", "repartition_sink_topics", "repartition_source_topics")},
    "topology": True,
    "subtopology_id": "0",
    "process_id": "process",
    "state_changelog_topics.name": NEW_NAME,
    "repartition_source_topics.name": NEW_NAME,
    "copartition_groups.source_topics": 0,
    "topic_configs.key": "retention.ms",
    "topic_configs.value": "86400000",
}


def _member_of(heartbeat: str, *parts: Values) -> Callable[[ExampleSetup], Awaitable[Values]]:
    async def join(setup: ExampleSetup) -> Values:
        values = {**_HEARTBEAT, **_group_values(setup.new_name())}
        joined = await setup.call(heartbeat, *parts, values)
        return {**values, "member_epoch": joined.member_epoch}

    return join


async def _share_group(setup: ExampleSetup) -> Values:
    """Creates a share group without members that starts at the first record."""
    values = _group_values(setup.new_name())
    await setup.call("AlterShareGroupOffsets", values)
    return values


_SHARE_FETCH: Final = {"max_records": 1, "batch_size": 1, "acknowledgement_batches": [], "forgotten_topics_data": []}


async def _available_record(setup: ExampleSetup) -> Values:
    values = {**_HEARTBEAT, **await _share_group(setup)}
    await setup.call("ShareGroupHeartbeat", values)
    return values


async def _acquired_record(setup: ExampleSetup) -> Values:
    values = await _available_record(setup)
    await setup.call("ShareFetch", values, _SHARE_FETCH, {"max_wait_ms": 1000})
    return {**values, "share_session_epoch": 1, "acknowledge_types": 1}


async def _received_record(setup: ExampleSetup) -> Values:
    values = await _share_group(setup)
    received = await setup.call("receive", values, {"wait_ms": 10_000})
    return {**values, "accept": received["records"][0]["receipt"]}


async def _share_state(setup: ExampleSetup) -> Values:
    values = _group_values(setup.new_name())
    await setup.call("InitializeShareGroupState", values)
    return values


async def _producer(setup: ExampleSetup) -> Values:
    values = {"transactional_id": setup.new_name()}
    await setup.call("FindCoordinator", {"key_type": 1, "coordinator_keys": values["transactional_id"]})
    producer = await setup.call("InitProducerId", values)
    values |= {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch}
    older_names = {f"v3_and_below_{name}": value for name, value in values.items()}
    return {**values, **older_names, "transactional_ids": values["transactional_id"]}


async def _transaction(setup: ExampleSetup) -> Values:
    values = await _producer(setup)
    await setup.call("AddOffsetsToTxn", values)
    return values


async def _delegation_token(setup: ExampleSetup) -> Values:
    return {"hmac": bytes((await setup.call("CreateDelegationToken")).hmac)}


async def _telemetry_client(setup: ExampleSetup) -> Values:
    subscription = await setup.call("GetTelemetrySubscriptions")
    return {
        "client_instance_id": subscription.client_instance_id,
        "subscription_id": subscription.subscription_id,
        "metrics": b"",
    }


_ACL: Final = {"resource_type": "topic", "pattern": "literal", "operation": "read", "permission": "allow"}
_KAFKA_ACL: Final = {
    **dict.fromkeys(("resource_type", "resource_type_filter"), 2),
    **dict.fromkeys(("resource_pattern_type", "pattern_type_filter", "operation", "permission_type"), 3),
    **dict.fromkeys(("resource_name", "resource_name_filter"), NEW_NAME),
}


async def _acl(setup: ExampleSetup) -> Values:
    values = {**_ACL, "resource": setup.new_name()}
    await setup.call("createAcl", values)
    return values


async def _user(setup: ExampleSetup) -> Values:
    name = setup.new_name()
    await setup.call("AlterUserScramCredentials", _SCRAM, {"upsertions.name": name})
    return {"user": name, "users.name": name, "deletions.name": name}


_SCRAM: Final = {
    "deletions": [],
    "upsertions.name": NEW_NAME,
    "mechanism": 1,
    "iterations": 4096,
    "salted_password": bytes(32),
}
_LINK: Final = {"settings": {"bootstrap.servers": f"{LINK_SOURCE}:9092", "topics.include": "none"}}


async def _link(setup: ExampleSetup) -> Values:
    """Creates a link that follows one new topic."""
    name = setup.new_name()
    await setup.call("CreateTopics", {"topics.name": name}, _NEW_TOPIC, client=setup.source)
    await setup.call("createLink", {"body.name": name, "settings": _LINK["settings"] | {"topics.include": name}})
    await setup.call("describeTopic", {"topic": name})
    return dict.fromkeys(("link", "resource_name", "topic", "topics"), name)


async def _idle_link(setup: ExampleSetup) -> Values:
    name = setup.new_name()
    await setup.call("createLink", _LINK, {"body.name": name})
    return {"resource_name": name}


async def _following_link(setup: ExampleSetup) -> Values:
    """Reuses a link until a request has ended it, because every link keeps the cluster busy."""
    values = setup.created_once.get(_link)
    if values is None or not await setup.accepts("failOverTopics", values, {"plan": True}):
        values = setup.created_once[_link] = await _link(setup)
    return values


async def _subject(setup: ExampleSetup, name: str = "") -> Values:
    values = {"path.subject": name or setup.new_name()}
    registered = await setup.call("POST /subjects/{subject}/versions", values)
    return {**values, "path.id": str(registered["id"]), "guid": registered["guid"]}


async def _subject_with_settings(setup: ExampleSetup) -> Values:
    values = {"path.subject": setup.new_name()}
    await setup.call("PUT /config/{subject}", values)
    await setup.call("PUT /mode/{subject}", values)
    return values


async def _importing_subject(setup: ExampleSetup) -> Values:
    """Uses a context of its own, because importing the highest id rightly uses up the ids of a context."""
    values = {"path.subject": f":.{setup.new_name()}:imported"}
    await setup.call("PUT /mode/{subject}", values, {"mode": "IMPORT"})
    return {**values, "body.id": 100, "body.version": 1}


def _once(create: Callable[[ExampleSetup], Awaitable[Values]]) -> Callable[[ExampleSetup], Awaitable[Values]]:
    """Shares a resource among all requests of a run that do not use it up."""

    async def shared(setup: ExampleSetup) -> Values:
        if create not in setup.created_once:
            setup.created_once[create] = await create(setup)
        return setup.created_once[create]

    return shared


def _example(names: str, *parts: ExamplePart, status: str = "") -> list[tuple[str, RequestExample]]:
    return [(name, RequestExample(parts, status)) for name in names.split(", ")]


_VOTER: Final = {"cluster_id": CLUSTER_ID, "voter_id": 9, "voter_directory_id": UUID(int=9)}
_SOON: Final = {"timeout_ms": 10}
_QUOTA: Final = {"entity_type": "user", "entity_name": NEW_NAME, "ops.key": "producer_byte_rate", "ops.value": 1e6}
EXAMPLES: Final = [
    # Kafka's APIs. An example also applies to the older versions of its API.
    *_example("Produce", _once(_topic)),
    *_example("Fetch", {"forgotten_topics_data": []}),
    *_example("FindCoordinator", {"coordinator_keys": "billing", "key": "billing"}),
    *_example("FindCoordinator", {"key_type": 1, "coordinator_keys": "payments", "key": "payments"}),
    *_example("OffsetCommit", {"group_id": NEW_NAME}),
    *_example("OffsetDelete, DeleteGroups", _committed_group),
    *_example("JoinGroup", _JOIN, {"group_id": NEW_NAME, "group_instance_id": "static"}),
    *_example("SyncGroup", _classic_member),
    *_example("Heartbeat, LeaveGroup", _stable_member),
    *_example("SaslHandshake", {"mechanism": "PLAIN"}),
    *_example("SaslAuthenticate", {"auth_bytes": PLAIN_LOGIN}),
    *_example("ApiVersions", {"client_software_name": "odd-values", "client_software_version": "1.0"}),
    *_example("CreateTopics", _NEW_TOPIC, _SETTING, {"topics.name": NEW_NAME}),
    *_example("DeleteTopics", _empty_topic, {"topic_id": OMITTED}),
    *_example("DeleteRecords, AlterPartitionReassignments", _once(_topic), {"replicas": 1}),
    *_example("CreatePartitions", _empty_topic, {"count": 2, "assignments": NULL}),
    *_example("InitProducerId", {"transactional_id": NEW_NAME}),
    *_example("AddPartitionsToTxn, AddOffsetsToTxn", _producer, _once(_topic)),
    *_example("EndTxn, TxnOffsetCommit", _transaction),
    *_example("DescribeTransactions", _once(_transaction)),
    *_example("WriteTxnMarkers", _once(_topic), _producer, {"leader_epochs": []}),
    *_example("DescribeAcls, CreateAcls, DeleteAcls", _KAFKA_ACL),
    *_example(
        "DescribeConfigs, AlterConfigs, IncrementalAlterConfigs", _once(_topic), _SETTING, {"resource_type": _TOPIC}
    ),
    *_example("DescribeConfigs", {"resource_type": 4, "resource_name": "1"}),
    *_example(
        "DescribeConfigs, IncrementalAlterConfigs",
        {
            "resource_type": _GROUP,
            "resource_name": NEW_NAME,
            "configs.name": "share.auto.offset.reset",
            "configs.value": "earliest",
        },
    ),
    *_example("AlterReplicaLogDirs", {"path": "/data"}),
    *_example("RenewDelegationToken, ExpireDelegationToken", _delegation_token),
    *_example("ElectLeaders", {"topic_partitions": True}, status="ELECTION_NOT_NEEDED"),
    *_example("DescribeClientQuotas", {"entity_type": "user", "match": "ann"}),
    *_example("AlterClientQuotas", _QUOTA),
    *_example("AlterUserScramCredentials", _SCRAM),
    *_example("DescribeQuorum", {"topic_name": "__cluster_metadata"}),
    *_example("UpdateFeatures", {"feature": "group.version", "max_version_level": 1, "validate_only": True}),
    *_example("ListConfigResources", {"resource_types": _TOPIC}),
    *_example("ConsumerGroupHeartbeat, ShareGroupHeartbeat", _HEARTBEAT),
    *_example("ConsumerGroupHeartbeat", _member_of("ConsumerGroupHeartbeat")),
    *_example("ConsumerGroupDescribe", _member_of("ConsumerGroupHeartbeat")),
    *_example("ShareGroupDescribe", _once(_available_record)),
    *_example("StreamsGroupHeartbeat", _HEARTBEAT, _STREAMS_JOIN),
    *_example(
        "StreamsGroupHeartbeat",
        _member_of("StreamsGroupHeartbeat", _STREAMS_JOIN),
        {"active_tasks": True, "standby_tasks": [], "warmup_tasks": [], "subtopology_id": "0"},
    ),
    *_example("StreamsGroupDescribe", _member_of("StreamsGroupHeartbeat", _STREAMS_JOIN)),
    *_example("StreamsGroupTopologyDescriptionUpdate", status="UNSUPPORTED_VERSION"),
    *_example("PushTelemetry", _telemetry_client),
    *_example("ShareFetch", _available_record, _SHARE_FETCH),
    *_example("ShareAcknowledge", _acquired_record),
    *_example("InitializeShareGroupState", {"group_id": NEW_NAME}),
    *_example(
        "ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState, ReadShareGroupStateSummary", _share_state
    ),
    *_example("DescribeShareGroupOffsets, AlterShareGroupOffsets, DeleteShareGroupOffsets", _share_group),
    *_example(
        "AddRaftVoter",
        _VOTER,
        {"listeners.name": "SASL_PLAINTEXT", "host": "n9", "port": 9092},
        _SOON,
        status="REQUEST_TIMED_OUT",
    ),
    *_example("RemoveRaftVoter", _VOTER, status="VOTER_NOT_FOUND"),
    *_example("UnregisterController", {"controller_id": 9}, status="CONTROLLER_ID_NOT_REGISTERED"),
    *_example("UnregisterBroker", {"broker_id": 9}, status="BROKER_ID_NOT_REGISTERED"),
    # The HTTP API, by the operation ids of its OpenAPI document.
    *_example("logIn", {"user": USER, "password": PASSWORD}),
    *_example("alterFeatures", {"levels": {"group.version": 1}, "plan": True}),
    *_example("createTopic", {"body.name": NEW_NAME, "configs": {"sprawl.retention.wait.groups": "billing"}}),
    *_example("unregisterBroker, approvePlan, undoMoves", status="409"),
    *_example("growTopics", {"plan": True}),
    *_example("deleteTopic", _empty_topic),
    *_example("planAction", {"action": "configure-topic", "name": "orders", "settings": {"retention.ms": "1000"}}),
    *_example("planAction", {"action": "delete-group", "name": "billing", "settings": {"unused": "1"}}),
    *_example("listUnread", {"setting": "retention.ms=1000"}),
    *_example("addPartitions", _empty_topic, {"count": 2}),
    *_example("setReplicas", _once(_topic), {"count": 2}),
    *_example("undeleteTopic, planUndeletion, purgeTopic", _deleted_topic),
    *_example("alterTopicConfigs", _once(_topic), {"body": {"sprawl.retention.wait.groups": "billing"}}),
    *_example("alterBrokerConfigs, alterClusterConfigs", {"body": {"sprawl.masked.fields": "cards:value.number"}}),
    *_example("alterGroupConfigs", {"group": NEW_NAME, "body": {"share.auto.offset.reset": "earliest"}}),
    *_example("createQueue", {"body.name": NEW_NAME, "configs": {"share.delivery.count.limit": "3"}}),
    *_example("purgeQueue", _once(_job_queue)),
    *_example("produce", _once(_topic)),
    *_example("redriveLetters, planLetters", _once(_dead_letter), {"group": OMITTED}),
    *_example("getRedriveProgress", _once(_dead_letter)),
    *_example("searchRecords", {"filter": 'value.id == "x"'}),
    *_example("getKey, getKeyCopies, deleteKey, getStoredKey", _once(_compacted_topic), {"keys": "a2V5"}),
    *_example("getSetAsideKey, deleteSetAsideKey, deleteStoredKey", _once(_compacted_topic), {"keys": "a2V5"}),
    *_example("runSql", {"body.query": "select 1 -- "}),
    *_example("describeDue, planDelivery, deliverNow", _once(_delay_topic)),
    *_example("deleteGroup", _committed_group),
    *_example("seekGroup, planSeek", _committed_group, {"to": "offset", "offset": 0}),
    *_example("seekGroup", _committed_group, {"to": "time", "time": 0}),
    *_example("cureGroup", _committed_group, {"kind": "rewind", "skipped": True}),
    *_example("rebalanceGroup, pauseGroup", _committing_member),
    *_example("describePause, resumeGroup, movePausedGroup", _paused_group),
    *_example("describeDeliveries, describeWaiting, receive", _share_group),
    *_example("acknowledge", _received_record),
    *_example("configureConnector", {"body": {"topics": "orders"}}),
    *_example("createAcl", _ACL, {"resource": NEW_NAME}),
    *_example("deleteAcl, planAclDeletion", _acl),
    *_example("alterQuota, planQuota", {"entity.user": NEW_NAME, "producer_byte_rate": 1e6}),
    *_example("setPassword", {"body.name": NEW_NAME, "password": PASSWORD, "new": True, "mechanism": "SCRAM-SHA-256"}),
    *_example("deleteUser", _user),
    *_example("silenceAlert", {"body.name": "SprawlDiskFull", "minutes": 1}),
    *_example("resetBucket, reclaimBucket", status="400"),
    *_example("createLink", _LINK, {"body.name": NEW_NAME, "plan": True}),
    *_example("planLinkCreation", {"settings": _LINK["settings"], "link": NEW_NAME}),
    *_example("planMirrorAction", _following_link),
    *_example("describeLink, planLinkDeletion, verifyLink, compareRecords, pauseLink, resumeLink", _following_link),
    *_example("alterLink", _following_link, {"settings": {"groups.include": "billing"}}),
    *_example("refreshTopics, failOverTopics, promoteTopics, returnTopics", _following_link, {"plan": True}),
    *_example("deleteLink", _link, {"force": "true"}),
    # The schema registry.
    *_example("POST /subjects/{subject}/versions", {"path.subject": NEW_NAME, "normalize": "true"}),
    *_example("POST /subjects/{subject}/versions", _importing_subject),
    *_example("DELETE /subjects/{subject}, DELETE /subjects/{subject}/versions/{version}", _subject),
    *_example("POST /subjects/{subject}/versions/{version}/tags", _subject),
    *_example("PUT /config/{subject}, PUT /mode/{subject}", {"path.subject": NEW_NAME}),
    *_example(
        "GET /config/{subject}, DELETE /config/{subject}, GET /mode/{subject}, DELETE /mode/{subject}",
        _subject_with_settings,
    ),
    *_example("GET /subjects/{subject}/metadata", status="404"),
    *_example(
        "POST /associations, PUT /associations/resources/{id}, DELETE /associations/resources/{id}", status="422"
    ),
    *_example("Iceberg table", _once(_table_topic)),
    # Settings.
    *_example("topic settings", _empty_topic),
    *_example("group settings, client metrics settings", {"resource_name": NEW_NAME}),
    # Not the default `.*`: followed by 32,000 digits, it takes quadratic time on the test's equally long group names.
    *_example("link settings", _once(_idle_link), {"groups.include": "billing", "topics.include": "none"}),
    *_example("broker settings", {"resource_name": ""}),
]


def examples_of(endpoint_name: str) -> list[RequestExample]:
    api_name = re.sub(r" v\d+$", "", endpoint_name)
    return [example for name, example in EXAMPLES if name == api_name] or [RequestExample()]
