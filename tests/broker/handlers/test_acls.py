"""CreateAcls, DeleteAcls and DescribeAcls, their enforcement, and audit events."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator, Sequence
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.security.access import AllowAll, Operation, ResourceType
from sprawl.base.security.acl import AclEntry, AclFilter, Pattern, Permission
from sprawl.broker.handlers.acls import AclHandlers
from sprawl.cluster.controller.security_changes import AclChanges
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.security_image import SecurityImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    CreateAclsRequest,
    CreateTopicsRequest,
    DeleteAclsRequest,
    DescribeAclsRequest,
    FetchRequest,
    FindCoordinatorRequest,
    IncrementalAlterConfigsRequest,
    ListOffsetsRequest,
    OffsetCommitRequest,
    ProduceRequest,
)
from sprawl_protocol.messages.fetch import ReplicaState
from sprawl_protocol.records import Record, build_batch
from tests.broker.handlers.access_world import ROOT, GuardedBroker, codes, filled, guarded_broker
from tests.broker.handlers.wired import call_handler, versions_of

TOPIC, GROUP = 2, 3
LITERAL, PREFIXED = 3, 4
READ, WRITE, DESCRIBE = 3, 4, 8
DENY, ALLOW = 2, 3
ANY, MATCH = 1, 2
DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


def creation(name: str, user: str, **other: Any) -> dict[str, Any]:
    return {
        "resource_type": TOPIC,
        "resource_name": name,
        "principal": f"User:{user}",
        "host": "*",
        "operation": READ,
        "permission_type": ALLOW,
        **other,
    }


def create(*creations: dict[str, Any]) -> CreateAclsRequest:
    return cast(CreateAclsRequest, filled(CreateAclsRequest, {"creations": list(creations)}))


def matching(**wanted: Any) -> dict[str, Any]:
    return {
        "resource_type_filter": ANY,
        "resource_name_filter": None,
        "pattern_type_filter": ANY,
        "principal_filter": None,
        "host_filter": None,
        "operation": ANY,
        "permission_type": ANY,
        **wanted,
    }


@pytest.fixture(scope="module")
def broker() -> Iterator[GuardedBroker]:
    with guarded_broker() as found:
        topics = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in ("orders", "hidden")]
        found.do(filled(CreateTopicsRequest, {"topics": topics, "timeout_ms": 10_000}))
        yield found


def listed(broker: GuardedBroker, **wanted: Any) -> set[tuple[str, str]]:
    """The names and principals of entries."""
    answer = broker.ask(ROOT, filled(DescribeAclsRequest, matching(**wanted)))
    assert not answer.error_code
    return {(each.resource_name, acl.principal) for each in answer.resources for acl in each.acls}


def delete(broker: GuardedBroker, **wanted: Any) -> list[str]:
    answer = broker.ask(ROOT, filled(DeleteAclsRequest, {"filters": [matching(**wanted)]}))
    assert codes(answer) == {0}
    return [each.resource_name for each in answer.filter_results[0].matching_acls]


def offsets_of(*names: str) -> Request:
    topics = [{"name": name, "partitions": [{"partition_index": 0, "timestamp": -2}]} for name in names]
    return cast(Request, filled(ListOffsetsRequest, {"topics": topics}))


def test_acl_changes_apply_to_open_connections(broker: GuardedBroker) -> None:
    connection = broker.connection("ann")
    assert codes(broker.ask(connection, offsets_of("orders"))) == {DENIED}
    broker.do(create(creation("orders", "ann")))
    assert codes(broker.ask(connection, offsets_of("orders"))) == {0}
    assert delete(broker, principal_filter="User:ann") == ["orders"]
    assert codes(broker.ask(connection, offsets_of("orders"))) == {DENIED}


@pytest.mark.parametrize("request_type", [DescribeAclsRequest, CreateAclsRequest, DeleteAclsRequest])
async def test_acl_apis_return_security_disabled_without_an_authorizer(request_type: type[Request]) -> None:
    handlers = AclHandlers(cast(AclChanges, None), lambda: MetadataImage("cluster"), AllowAll())
    fields: dict[type[Request], dict[str, Any]] = {
        DescribeAclsRequest: matching(),
        CreateAclsRequest: {"creations": [creation("orders", "ann")]},
        DeleteAclsRequest: {"filters": [matching()]},
    }
    for version in versions_of(request_type):
        answer = await call_handler(
            handlers.routes()[request_type.API_KEY], filled(request_type, fields[request_type]), version
        )
        assert ErrorCode.SECURITY_DISABLED in codes(answer)


def test_create_acls_validates_each_entry_separately(broker: GuardedBroker) -> None:
    wrong = [
        {"resource_type": ANY},
        {"resource_type": 99},
        {"resource_type": 4},
        {"resource_name": ""},
        {"resource_pattern_type": MATCH},
        {"principal": "ann"},
        {"host": ""},
        {"host": "10.0.0.0/99"},
        {"operation": ANY},
        {"permission_type": ANY},
    ]
    entries = [creation("judged", "bob"), *(creation("judged", "bob", **each) for each in wrong)]
    for _ in range(2):  # what is there already is no error, and is not there twice
        answer = broker.ask(ROOT, create(*entries))
        assert [each.error_code for each in answer.results] == [0, *[ErrorCode.INVALID_REQUEST] * len(wrong)]
        assert all(each.error_message for each in answer.results[1:])
    assert delete(broker, resource_name_filter="judged") == ["judged"]


def test_acl_filters_match_by_resource_pattern_principal_and_operation(broker: GuardedBroker) -> None:
    prefixed = {"resource_pattern_type": PREFIXED}
    broker.do(
        create(
            creation("team-a", "eve"),
            creation("team-", "eve", **prefixed),
            creation("*", "eve"),
            creation("team-b", "eve"),
            creation("team-a", "eve", resource_type=GROUP),
        )
    )
    eve, of_topics = "User:eve", {"principal_filter": "User:eve", "resource_type_filter": TOPIC}
    assert listed(broker, **of_topics, resource_name_filter="team-a", pattern_type_filter=MATCH) == {
        ("team-a", eve),
        ("team-", eve),
        ("*", eve),
    }
    assert listed(broker, **of_topics, resource_name_filter="team-a") == {("team-a", eve)}
    assert listed(broker, **of_topics, pattern_type_filter=PREFIXED) == {("team-", eve)}
    assert listed(broker, **of_topics, operation=DESCRIBE) == set()
    assert sorted(delete(broker, principal_filter=eve)) == ["*", "team-", "team-a", "team-a", "team-b"]


def test_response_includes_both_authorized_and_denied_partitions(broker: GuardedBroker) -> None:
    broker.do(create(creation("orders", "joe"), creation("g", "joe", resource_type=GROUP)))
    broker.ask(ROOT, FindCoordinatorRequest(coordinator_keys=["g"]))
    names = ("orders", "hidden", "absent")
    fetched = [{"topic": name, "partitions": [{"partition": 0, "partition_max_bytes": 100}]} for name in names]
    committed = [{"name": name, "partitions": [{"partition_index": 0, "committed_offset": 1}]} for name in names]
    commit = {"group_id": "g", "topics": committed}
    broker.do(filled(OffsetCommitRequest, {**commit, "topics": committed[:1]}), 9)
    for answer in (
        broker.ask("joe", offsets_of(*names)).topics,
        broker.ask("joe", filled(FetchRequest, {"max_bytes": 1000, "topics": fetched}), 12).responses,
        broker.ask("joe", filled(OffsetCommitRequest, commit), 9).topics,
    ):
        assert [codes(partition) for each in answer for partition in each.partitions] == [{0}, {DENIED}, {DENIED}]


def test_cve_2018_17196_transactional_produce_requires_a_transactional_id_acl(broker: GuardedBroker) -> None:
    broker.do(create(creation("orders", "max", operation=WRITE)))
    batch = build_batch(
        [Record(0, 0, None, b"x")], producer_id=1, producer_epoch=0, base_sequence=0, transactional=True
    )
    topics = [{"name": "orders", "partition_data": [{"index": 0, "records": bytes(batch)}]}]
    for transactional_id in ("payments", None):
        fields = {"transactional_id": transactional_id, "acks": -1, "timeout_ms": 1000, "topic_data": topics}
        answer = broker.ask("max", filled(ProduceRequest, fields), 12)
        assert codes(answer) == {ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED}


def test_cve_2018_1288_a_client_cannot_fetch_as_a_replica(broker: GuardedBroker) -> None:
    topics = [{"topic": "orders", "partitions": [{"partition": 0, "partition_max_bytes": 100}]}]
    answer = broker.ask(ROOT, filled(FetchRequest, {"replica_id": 1, "max_bytes": 1000, "topics": topics}), 12)
    assert ErrorCode.CLUSTER_AUTHORIZATION_FAILED in codes(answer)
    topics = [{"topic_id": UUID(int=9), "partitions": topics[0]["partitions"]}]
    newer = {"replica_state": ReplicaState(replica_id=1, replica_epoch=1), "max_bytes": 1000, "topics": topics}
    assert ErrorCode.CLUSTER_AUTHORIZATION_FAILED in codes(broker.ask(ROOT, filled(FetchRequest, newer), 17))


def test_cve_2024_27309_deny_acl_still_applies_after_another_acl_is_deleted(broker: GuardedBroker) -> None:
    everybody = {"principal": "User:*", "resource_name": "hidden"}
    broker.do(create(creation("", "", **everybody), creation("hidden", "ada", permission_type=DENY, operation=2)))
    broker.do(create(creation("hidden", "bob")))
    assert codes(broker.ask("ada", offsets_of("hidden"))) == {DENIED}
    assert delete(broker, principal_filter="User:bob") == ["hidden"]
    assert codes(broker.ask("ada", offsets_of("hidden"))) == {DENIED}
    assert codes(broker.ask("bob", offsets_of("hidden"))) == {0}
    delete(broker, resource_name_filter="hidden")


def test_denials_and_admin_operations_are_audited_without_config_values(broker: GuardedBroker) -> None:
    for _ in range(5):
        broker.ask("mallory", offsets_of("hidden"))
    broker.ask("mallory", create(creation("hidden", "mallory")))
    config = {"name": "sprawl.autoscale.command", "value": "start --token=hush"}
    setting = {"resources": [{"resource_type": 4, "resource_name": "", "configs": [config]}], "validate_only": True}
    broker.ask(ROOT, filled(IncrementalAlterConfigsRequest, setting))
    setting = {"resources": [{"resource_type": TOPIC, "resource_name": "orders", "configs": []}]}
    setting["resources"][0]["configs"] = [{"name": "retention.ms", "value": "123454321"}]  # type: ignore[index]
    broker.do(filled(IncrementalAlterConfigsRequest, setting))
    broker.do(create(creation("orders", "zoe", host="10.0.0.0/8", resource_pattern_type=PREFIXED)))
    events = broker.events()
    denials = [
        (each["subject"], each["operation"], each["times"])
        for each in events
        if each.get("principal") == "User:mallory"
    ]
    assert denials == [("topic hidden", "describe", 1), ("cluster", "alter", 1)]
    acts = [(each["kind"], each["names"]) for each in events if each.get("principal") == "User:root"]
    assert acts[0] == ("topics-created", ["orders", "hidden"])
    assert acts[-2:] == [
        ("settings-changed", ["topic orders: retention.ms"]),
        ("acls-created", ["allow User:zoe read on topic orders* from 10.0.0.0/8"]),
    ]
    assert "hush" not in str(events)
    assert "123454321" not in str(events)


class Entry(AclEntry):
    """Counts how often entries are hashed, which costs most when there are 10,000 of them."""

    hashed = 0

    def __hash__(self) -> int:
        Entry.hashed += 1
        return super().__hash__()


class AclQuorum:
    """Applies proposed entries at once."""

    def __init__(self, entries: Sequence[AclEntry]) -> None:
        self.proposed = MetadataImage("cluster")
        self.hold({UUID(int=number): each for number, each in enumerate(entries, 1)})
        self.records: list[Any] = []

    def hold(self, acls: dict[UUID, AclEntry]) -> None:
        self.proposed = MetadataImage("cluster", security=SecurityImage(acls=acls))

    async def propose(self, records: Sequence[Any]) -> None:
        self.records += records

    @property
    def changes(self) -> AclChanges:
        return AclChanges(cast(Any, self), cast(Any, SimpleNamespace(token_bytes=random.Random(1).randbytes)))


def entry(name: str) -> AclEntry:
    return Entry(ResourceType.TOPIC, name, Pattern.LITERAL, "User:ann", "*", Operation.READ, Permission.ALLOW)


async def test_new_acl_is_compared_only_with_acls_of_same_resource() -> None:
    quorum = AclQuorum([entry(f"topic-{number}") for number in range(1000)])
    Entry.hashed = 0
    await quorum.changes.create([entry("topic-7"), entry("new")])
    assert [each.resource_name for each in quorum.records] == ["new"]
    assert Entry.hashed < 10


async def test_delete_acls_yields_and_tolerates_concurrent_deletion() -> None:
    quorum = AclQuorum([entry(f"topic-{number}") for number in range(500)])
    deleting = asyncio.create_task(quorum.changes.delete([AclFilter(name=f"topic-{number}") for number in range(9)]))
    await asyncio.sleep(0)
    assert not deleting.done()
    quorum.hold({id_: each for id_, each in quorum.proposed.security.acls.items() if each.name != "topic-3"})
    found = await deleting
    assert [[each.name for each in entries] for entries in found] == [
        [] if number == 3 else [f"topic-{number}"] for number in range(9)
    ]
    assert len(quorum.records) == 8
