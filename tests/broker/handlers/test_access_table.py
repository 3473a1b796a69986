"""Calls each API with all required ACLs but one, and checks the error code.

Each row has its own topic, group and users, named after it. One user has all of the row's ACLs, and each other user
lacks one.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

import pytest

from sprawl.base.security.access import CLUSTER, Operation, ResourceType
from sprawl.base.security.acl import Pattern, Permission
from sprawl.broker.handlers.api import Callers
from sprawl.node.services import APIS
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    REQUESTS,
    CreateAclsRequest,
    CreateTopicsRequest,
    FindCoordinatorRequest,
    InitProducerIdRequest,
    OffsetCommitRequest,
)
from sprawl_protocol.records import Record, build_batch
from tests.broker.handlers.access_world import ROOT, GuardedBroker, codes, filled, guarded_broker

TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
GROUP: Final = ErrorCode.GROUP_AUTHORIZATION_FAILED
CLUSTERS: Final = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
TRANSACTION: Final = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
DENIALS: Final = {TOPIC, GROUP, CLUSTERS, TRANSACTION, ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED}
TOKENS: Final = {
    ApiKey.CREATE_DELEGATION_TOKEN,
    ApiKey.RENEW_DELEGATION_TOKEN,
    ApiKey.EXPIRE_DELEGATION_TOKEN,
    ApiKey.DESCRIBE_DELEGATION_TOKEN,
}
"""test_users_and_tokens.py tests their rights, which depend on owners."""
TELEMETRY: Final = {ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY}
"""Every client may use them. Their answers differ from one request to the next (test_telemetry.py)."""
LEFT_OUT: Final = None
"""Instead of an error: the answer does not mention the name."""
RECORDS: Final = bytes(build_batch([Record(0, 0, None, b"value")]))
IN_TRANSACTION: Final = bytes(
    build_batch([Record(0, 0, None, b"value")], producer_id=1, producer_epoch=0, base_sequence=0, transactional=True)
)
TRANSACTIONAL: Final = [{"name": "NAME", "partition_data": [{"index": 0, "records": IN_TRANSACTION}]}]
MARKERS: Final = [{"producer_id": 1, "topics": [{"name": "NAME", "partition_indexes": [0]}]}]
PARTITION: Final = {"partition_index": 0}


@dataclass(frozen=True)
class Row:
    api: ApiKey
    rights: Mapping[str, ErrorCode | None]
    """Each with the answer to a user who lacks it."""
    fields: Mapping[str, Any]
    """Fields of the request. NAME in a value stands for the name of the row."""
    version: int | None = None

    def request(self, name: str) -> Request:
        found: Request = filled(REQUESTS[self.api], _named(self.fields, name))
        return found


def _named(value: Any, name: str) -> Any:
    if isinstance(value, str):
        return value.replace("NAME", name)
    if isinstance(value, dict):
        return {key: _named(each, name) for key, each in value.items()}
    return [_named(each, name) for each in value] if isinstance(value, list) else value


def row(api: ApiKey, rights: Mapping[str, ErrorCode | None], version: int | None = None, /, **fields: Any) -> Row:
    return Row(api, rights, fields, version)


def resource(kind: int, name: str = "NAME", **more: Any) -> dict[str, Any]:
    return {"resources": [{"resource_type": kind, "resource_name": name, **more}]}


PRODUCED = [{"name": "NAME", "partition_data": [{"index": 0, "records": RECORDS}]}]
FETCHED = [{"topic": "NAME", "partitions": [{"partition": 0, "partition_max_bytes": 1000}]}]
COMMITTED = [{"name": "NAME", "partitions": [{"partition_index": 0, "committed_offset": 1}]}]
STATES = [{"partitions": [{"partition": 0}]}]
IN_SYNC = {"name": "retention.ms", "value": "1000000"}

ROWS: Final = (
    row(ApiKey.PRODUCE, {"write topic": TOPIC}, 12, acks=1, timeout_ms=1000, topic_data=PRODUCED),
    row(ApiKey.FETCH, {"read topic": TOPIC}, 12, max_bytes=1000, topics=FETCHED),
    row(ApiKey.METADATA, {"describe topic": TOPIC}, topics=[{"name": "NAME"}]),
    row(ApiKey.METADATA, {"describe topic": LEFT_OUT}, topics=None),
    row(ApiKey.DESCRIBE_TOPIC_PARTITIONS, {"describe topic": TOPIC}, topics=[{"name": "NAME"}]),
    row(ApiKey.DESCRIBE_TOPIC_PARTITIONS, {"describe topic": LEFT_OUT}),
    row(
        ApiKey.LIST_OFFSETS,
        {"describe topic": TOPIC},
        topics=[{"name": "NAME", "partitions": [{"partition_index": 0, "timestamp": -2}]}],
    ),
    row(
        ApiKey.OFFSET_FOR_LEADER_EPOCH,
        {"describe topic": TOPIC},
        topics=[{"topic": "NAME", "partitions": [{"partition": 0}]}],
    ),
    row(
        ApiKey.OFFSET_FOR_LEADER_EPOCH,
        {"cluster-action cluster": TOPIC},
        topics=[{"topic": "NAME", "partitions": [{"partition": 0}]}],
    ),
    row(ApiKey.DESCRIBE_PRODUCERS, {"read topic": TOPIC}, topics=[{"name": "NAME", "partition_indexes": [0]}]),
    row(ApiKey.INIT_PRODUCER_ID, {"write topic": CLUSTERS}, 5, transactional_id=None),
    row(ApiKey.INIT_PRODUCER_ID, {"idempotent-write cluster": CLUSTERS}, 5, transactional_id=None),
    # Groups
    row(ApiKey.OFFSET_COMMIT, {"read group": GROUP, "read topic": TOPIC}, 9, group_id="NAME", topics=COMMITTED),
    row(
        ApiKey.OFFSET_FETCH,
        {"describe group": GROUP, "describe topic": TOPIC},
        9,
        groups=[{"group_id": "NAME", "topics": [{"name": "NAME", "partition_indexes": [0]}]}],
    ),
    row(
        ApiKey.OFFSET_FETCH,
        {"describe group": GROUP, "describe topic": LEFT_OUT},
        7,
        group_id="NAME",
        topics=None,
    ),
    row(
        ApiKey.OFFSET_DELETE,
        {"delete group": GROUP, "read topic": TOPIC},
        group_id="NAME",
        topics=[{"name": "NAME", "partitions": [PARTITION]}],
    ),
    row(ApiKey.DELETE_GROUPS, {"delete group": GROUP}, groups_names=["NAME"]),
    row(
        ApiKey.JOIN_GROUP,
        {"read group": GROUP},
        group_id="NAME",
        session_timeout_ms=10_000,
        protocol_type="consumer",
        protocols=[{"name": "range", "metadata": b""}],
    ),
    row(ApiKey.SYNC_GROUP, {"read group": GROUP}, group_id="NAME", protocol_type="consumer", protocol_name="range"),
    row(ApiKey.HEARTBEAT, {"read group": GROUP}, group_id="NAME"),
    row(ApiKey.LEAVE_GROUP, {"read group": GROUP}, group_id="NAME"),
    row(ApiKey.DESCRIBE_GROUPS, {"describe group": GROUP}, groups=["NAME"]),
    row(ApiKey.LIST_GROUPS, {"describe group": LEFT_OUT}),
    row(ApiKey.LIST_GROUPS, {"describe cluster": LEFT_OUT}),
    row(ApiKey.FIND_COORDINATOR, {"describe group": GROUP}, coordinator_keys=["NAME"]),
    row(
        ApiKey.CONSUMER_GROUP_HEARTBEAT,
        {"read group": GROUP, "describe topic": TOPIC},
        group_id="NAME",
        member_id="NAME",
        rebalance_timeout_ms=1000,
        subscribed_topic_names=["NAME"],
        topic_partitions=[],
    ),
    row(ApiKey.CONSUMER_GROUP_DESCRIBE, {"describe group": GROUP}, group_ids=["NAME"]),
    # Share groups
    row(
        ApiKey.SHARE_GROUP_HEARTBEAT,
        {"read group": GROUP, "describe topic": TOPIC},
        group_id="NAME",
        member_id="member",
        subscribed_topic_names=["NAME"],
    ),
    row(ApiKey.SHARE_GROUP_DESCRIBE, {"describe group": GROUP}, group_ids=["NAME"]),
    row(ApiKey.SHARE_FETCH, {"read group": GROUP}, group_id="NAME", member_id="member"),
    row(ApiKey.SHARE_ACKNOWLEDGE, {"read group": GROUP}, group_id="NAME", member_id="member"),
    row(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, {"describe group": GROUP}, groups=[{"group_id": "NAME"}]),
    row(
        ApiKey.ALTER_SHARE_GROUP_OFFSETS,
        {"read group": GROUP, "read topic": TOPIC},
        group_id="NAME",
        topics=[{"topic_name": "NAME", "partitions": [{"partition_index": 0, "start_offset": 0}]}],
    ),
    row(ApiKey.DELETE_SHARE_GROUP_OFFSETS, {"delete group": GROUP}, group_id="NAME"),
    row(ApiKey.INITIALIZE_SHARE_GROUP_STATE, {"cluster-action cluster": CLUSTERS}, group_id="NAME", topics=STATES),
    row(ApiKey.READ_SHARE_GROUP_STATE, {"cluster-action cluster": CLUSTERS}, group_id="NAME", topics=STATES),
    row(ApiKey.WRITE_SHARE_GROUP_STATE, {"cluster-action cluster": CLUSTERS}, group_id="NAME", topics=STATES),
    row(ApiKey.DELETE_SHARE_GROUP_STATE, {"cluster-action cluster": CLUSTERS}, group_id="NAME", topics=STATES),
    row(ApiKey.READ_SHARE_GROUP_STATE_SUMMARY, {"cluster-action cluster": CLUSTERS}, group_id="NAME", topics=STATES),
    # Streams groups
    row(
        ApiKey.STREAMS_GROUP_HEARTBEAT,
        {"read group": GROUP, "describe topic": TOPIC},
        group_id="NAME",
        member_id="member",
        rebalance_timeout_ms=1000,
        topology={"subtopologies": [{"subtopology_id": "0", "source_topics": ["NAME"]}]},
    ),
    row(ApiKey.STREAMS_GROUP_DESCRIBE, {"describe group": GROUP}, group_ids=["NAME"]),
    row(ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE, {"read group": GROUP}, group_id="NAME", member_id="member"),
    # Transactions
    row(
        ApiKey.PRODUCE,
        {"write transactional-id": TRANSACTION, "write topic": TOPIC},
        12,
        transactional_id="NAME",
        acks=-1,
        timeout_ms=1000,
        topic_data=TRANSACTIONAL,
    ),
    row(ApiKey.FIND_COORDINATOR, {"describe transactional-id": TRANSACTION}, key_type=1, coordinator_keys=["NAME"]),
    row(
        ApiKey.INIT_PRODUCER_ID,
        {"write transactional-id": TRANSACTION},
        5,
        transactional_id="NAME",
        transaction_timeout_ms=1000,
    ),
    row(
        ApiKey.ADD_PARTITIONS_TO_TXN,
        {"write transactional-id": TRANSACTION, "write topic": TOPIC},
        3,
        v3_and_below_transactional_id="NAME",
        v3_and_below_topics=[{"name": "NAME", "partitions": [0]}],
    ),
    row(
        ApiKey.ADD_PARTITIONS_TO_TXN,
        {"cluster-action cluster": CLUSTERS},
        transactions=[{"transactional_id": "NAME", "topics": [{"name": "NAME", "partitions": [0]}]}],
    ),
    row(
        ApiKey.ADD_OFFSETS_TO_TXN,
        {"write transactional-id": TRANSACTION, "read group": GROUP},
        transactional_id="NAME",
        group_id="NAME",
    ),
    row(ApiKey.END_TXN, {"write transactional-id": TRANSACTION}, transactional_id="NAME"),
    row(
        ApiKey.TXN_OFFSET_COMMIT,
        {"write transactional-id": TRANSACTION, "read group": GROUP, "read topic": TOPIC},
        5,
        transactional_id="NAME",
        group_id="NAME",
        topics=COMMITTED,
    ),
    row(ApiKey.DESCRIBE_TRANSACTIONS, {"describe transactional-id": TRANSACTION}, transactional_ids=["NAME"]),
    row(ApiKey.LIST_TRANSACTIONS, {"describe transactional-id": LEFT_OUT}),
    row(ApiKey.WRITE_TXN_MARKERS, {"alter cluster": CLUSTERS}, markers=MARKERS),
    row(ApiKey.WRITE_TXN_MARKERS, {"cluster-action cluster": CLUSTERS}, markers=MARKERS),
    # Topics and settings
    row(ApiKey.CREATE_TOPICS, {"create topic": TOPIC}, topics=[{"name": "NAME-new", "num_partitions": 1}]),
    row(ApiKey.CREATE_TOPICS, {"create cluster": TOPIC}, topics=[{"name": "NAME-new", "num_partitions": 1}]),
    row(ApiKey.DELETE_TOPICS, {"delete topic": TOPIC}, topics=[{"name": "NAME"}]),
    row(ApiKey.DELETE_TOPICS, {"delete cluster": TOPIC}, topics=[{"name": "NAME"}]),
    row(ApiKey.CREATE_PARTITIONS, {"alter topic": TOPIC}, topics=[{"name": "NAME", "count": 2, "assignments": None}]),
    row(
        ApiKey.DELETE_RECORDS,
        {"delete topic": TOPIC},
        timeout_ms=1000,
        topics=[{"name": "NAME", "partitions": [{"partition_index": 0, "offset": 0}]}],
    ),
    row(ApiKey.DESCRIBE_CONFIGS, {"describe-configs topic": TOPIC}, **resource(2)),
    row(ApiKey.DESCRIBE_CONFIGS, {"describe-configs group": GROUP}, **resource(32)),
    row(ApiKey.DESCRIBE_CONFIGS, {"describe-configs cluster": CLUSTERS}, **resource(4, "1")),
    row(ApiKey.ALTER_CONFIGS, {"alter-configs topic": TOPIC}, **resource(2, configs=[IN_SYNC])),
    row(ApiKey.ALTER_CONFIGS, {"alter-configs cluster": CLUSTERS}, **resource(4, "")),
    row(ApiKey.INCREMENTAL_ALTER_CONFIGS, {"alter-configs topic": TOPIC}, **resource(2, configs=[IN_SYNC])),
    row(ApiKey.INCREMENTAL_ALTER_CONFIGS, {"alter-configs group": GROUP}, **resource(32)),
    row(ApiKey.INCREMENTAL_ALTER_CONFIGS, {"alter-configs cluster": CLUSTERS}, **resource(4, "")),
    row(ApiKey.LIST_CONFIG_RESOURCES, {"describe-configs cluster": CLUSTERS}),
    row(ApiKey.DESCRIBE_CLIENT_QUOTAS, {"describe-configs cluster": CLUSTERS}),
    row(
        ApiKey.ALTER_CLIENT_QUOTAS,
        {"alter-configs cluster": CLUSTERS},
        entries=[
            {
                "entity": [{"entity_type": "user", "entity_name": "NAME"}],
                "ops": [{"key": "producer_byte_rate", "value": 1e6}],
            }
        ],
    ),
    # The cluster
    row(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, {"describe cluster": CLUSTERS}, users=[{"name": "NAME"}]),
    row(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, {"alter cluster": CLUSTERS}, deletions=[{"name": "NAME", "mechanism": 1}]),
    row(ApiKey.API_VERSIONS, {}, 3, client_software_name="test", client_software_version="1"),
    row(ApiKey.DESCRIBE_CLUSTER, {}, endpoint_type=1),
    row(ApiKey.DESCRIBE_LOG_DIRS, {"describe cluster": CLUSTERS}),
    row(ApiKey.DESCRIBE_QUORUM, {"describe cluster": CLUSTERS}),
    row(ApiKey.LIST_PARTITION_REASSIGNMENTS, {"describe cluster": CLUSTERS}, topics=None),
    row(
        ApiKey.DESCRIBE_ACLS,
        {"describe cluster": CLUSTERS},
        resource_type_filter=2,
        resource_name_filter="NAME",
        pattern_type_filter=3,
        principal_filter=None,
        host_filter=None,
        operation=1,
        permission_type=1,
    ),
    row(
        ApiKey.CREATE_ACLS,
        {"alter cluster": CLUSTERS},
        creations=[
            {
                "resource_type": 2,
                "resource_name": "NAME",
                "principal": "User:zoe",
                "host": "*",
                "operation": 3,
                "permission_type": 3,
            }
        ],
    ),
    row(
        ApiKey.DELETE_ACLS,
        {"alter cluster": CLUSTERS},
        filters=[
            {
                "resource_type_filter": 2,
                "resource_name_filter": "NAME",
                "principal_filter": "User:zoe",
                "host_filter": None,
                "operation": 1,
                "permission_type": 1,
            }
        ],
    ),
    row(
        ApiKey.ALTER_REPLICA_LOG_DIRS,
        {"alter cluster": CLUSTERS},
        dirs=[{"path": "/", "topics": [{"name": "NAME", "partitions": [0]}]}],
    ),
    row(ApiKey.ELECT_LEADERS, {"alter cluster": CLUSTERS}, topic_partitions=[{"topic": "NAME", "partitions": [0]}]),
    row(
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        {"alter cluster": CLUSTERS},
        topics=[{"name": "NAME", "partitions": [{"partition_index": 0, "replicas": None}]}],
    ),
    row(
        ApiKey.UPDATE_FEATURES,
        {"alter cluster": CLUSTERS},
        validate_only=True,
        feature_updates=[{"feature": "NAME", "max_version_level": 1}],
    ),
    row(ApiKey.UNREGISTER_BROKER, {"alter cluster": CLUSTERS}, broker_id=99),
    row(ApiKey.UNREGISTER_CONTROLLER, {"alter cluster": CLUSTERS}, controller_id=99),
    row(ApiKey.ADD_RAFT_VOTER, {"alter cluster": CLUSTERS}, voter_id=-1),
    row(ApiKey.REMOVE_RAFT_VOTER, {"alter cluster": CLUSTERS}, voter_id=-1),
)


def name_of(number: int) -> str:
    return f"row{number:02}"


def acls_of(number: int) -> Iterator[dict[str, Any]]:
    rights = list(ROWS[number].rights)
    for lacking in [None, *rights]:
        for right in rights:
            if right == lacking:
                continue
            operation, kind = right.upper().replace("-", "_").split(maxsplit=1)
            on_cluster = kind == "CLUSTER"
            yield {
                "resource_type": ResourceType[kind],
                "resource_name": CLUSTER.name if on_cluster else name_of(number),
                "resource_pattern_type": Pattern.LITERAL if on_cluster else Pattern.PREFIXED,
                "principal": f"User:{name_of(number)} without {lacking}",
                "host": "*",
                "operation": Operation[operation],
                "permission_type": Permission.ALLOW,
            }


@pytest.fixture(scope="module")
def broker() -> Iterator[GuardedBroker]:
    with guarded_broker(group_initial_rebalance_delay_ms="0") as found:
        names = [name_of(number) for number in range(len(ROWS))]
        topics = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in names]
        found.do(filled(CreateTopicsRequest, {"topics": topics, "timeout_ms": 10_000}))
        found.ask(ROOT, FindCoordinatorRequest(coordinator_keys=names[:1]))
        found.ask(ROOT, FindCoordinatorRequest(key_type=1, coordinator_keys=names[:1]))
        for name, each in zip(names, ROWS, strict=True):
            found.do(filled(OffsetCommitRequest, {"group_id": name, "topics": _named(COMMITTED, name)}), 9)
            if each.api is ApiKey.LIST_TRANSACTIONS:
                found.do(InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=1000), 5)
        acls = [each for number in range(len(ROWS)) for each in acls_of(number)]
        found.do(filled(CreateAclsRequest, {"creations": acls}))
        yield found


each_row = pytest.mark.parametrize(
    "number",
    [
        pytest.param(
            number,
            id=f"{each.api.name}-{number}",
            marks=pytest.mark.skipif(each.api not in APIS, reason="no handler is announced yet"),
        )
        for number, each in enumerate(ROWS)
    ],
)


@each_row
def test_each_request_requires_its_acls(broker: GuardedBroker, number: int) -> None:
    asked, name = ROWS[number], name_of(number)
    request = asked.request(name)
    for right, error in asked.rights.items():
        answer = broker.ask(f"{name} without {right}", request, asked.version)
        if error is LEFT_OUT:
            assert codes(answer) <= {0}
            assert name.encode() not in answer.encode(asked.version or request.MAX_VERSION)
        else:
            assert codes(answer) & DENIALS == {error}, f"without the right to {right}"
    answer = broker.ask(f"{name} without None", request, asked.version)
    assert not codes(answer) & DENIALS
    if LEFT_OUT in asked.rights.values():
        assert name.encode() in answer.encode(asked.version or request.MAX_VERSION)


@each_row
def test_unauthorized_response_does_not_reveal_whether_a_resource_exists(broker: GuardedBroker, number: int) -> None:
    asked, name = ROWS[number], name_of(number)
    absent = name.replace("row", "non")
    version = asked.version or REQUESTS[asked.api].MAX_VERSION
    there, not_there = (broker.ask("eve", asked.request(each), version).encode(version) for each in (name, absent))
    assert there.replace(name.encode(), absent.encode()) == not_there


def test_produce_checks_transactional_id_authorization_first(broker: GuardedBroker) -> None:
    number, asked = next(
        (number, each) for number, each in enumerate(ROWS) if each.fields.get("topic_data") == TRANSACTIONAL
    )
    answer = broker.ask("eve", asked.request(name_of(number)), asked.version)
    assert codes(answer) == {TRANSACTION}


def test_every_client_api_declares_its_required_access() -> None:
    served = {key: each for key, each in APIS.items() if each.callers is Callers.CLIENTS}
    assert [key.name for key, each in served.items() if each.access is None] == [], "declare `access` in @api(...)"
    assert [key.name for key in served.keys() - {each.api for each in ROWS} - TOKENS - TELEMETRY] == [], (
        "add a row to this table"
    )
