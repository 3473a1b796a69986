"""`acl explain` matches the authorized operations that Kafka's own authorizer reports (KIP-430).

The test client is not a super user, and resources without ACLs are open to everyone.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

import pytest

from sprawl.admin.session import Session, Target, run
from sprawl.base.contract.topics import NewTopic
from sprawl.base.security.access import Operation, ResourceType
from sprawl.base.security.acl import Pattern, Permission
from sprawl.operations.access.acl_reasons import explain, questions
from sprawl.operations.access.acls import (
    THE_CLUSTER,
    Rule,
    What,
    create_acls,
    delete_acls,
    list_acls,
    operation_named,
)
from sprawl.operations.groups.seeking import seek
from sprawl.operations.offsets import leaders_of
from sprawl.operations.topics.topics import create_topic
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
)
from tools.bench.kafka_dist import KafkaServer
from tools.harness.waiting import SECONDS, eventually

pytestmark = pytest.mark.needs("java")

ME: Final = "User:ANONYMOUS"
HERE: Final = "127.0.0.1"
ENTRIES: Final = {
    "reader": f"allow {ME} read *",
    "writer": f"allow {ME} write {HERE}",
    "owner": f"allow {ME} alter 127.0.0.0/8",
    "settings": f"allow {ME} alter-configs *",
    "far": f"allow {ME} read 10.0.0.1",
    "farther": f"allow {ME} all 10.0.0.0/8",
    "of-ann": "allow User:ann all *",
    "of-all": "allow User:* all *",
    "all-but-write": f"allow User:* all *; deny {ME} write *",
    "all-but-from-here": f"allow {ME} all *; deny User:* all 127.0.0.0/24",
    "unread": f"allow {ME} describe *; deny {ME} read *",
    "team-": f"allow {ME} delete *",
    "team-b": f"deny {ME} describe *",
}
"""Entries by topic and group. A name that ends in `-` is a prefix."""
NAMES: Final = [*(name for name in ENTRIES if not name.endswith("-")), "team-a", "team", "unheard-of"]
RULES: Final = [
    Rule(
        What(kind, name, Pattern.PREFIXED if name.endswith("-") else Pattern.LITERAL),
        principal,
        operation_named(operation),
        Permission[permission.upper()],
        host,
    )
    for name, texts in ENTRIES.items()
    for permission, principal, operation, host in (text.split() for text in texts.split("; "))
    for kind in (ResourceType.TOPIC, ResourceType.GROUP)
]


@pytest.fixture(scope="module")
def bootstrap(one_kafka: KafkaServer) -> Iterator[str]:
    """Deletes the entries afterwards: other tests follow this Kafka, and `link verify` minds its ACLs."""
    target = Target((one_kafka.bootstrap,), 60.0)
    run(target, prepared)
    yield one_kafka.bootstrap
    run(target, lambda session: delete_acls(session, RULES, execute=True))


async def prepared(session: Session) -> None:
    """Waits for each change, because Kafka's controller acknowledges it before the broker has applied it."""
    for name in NAMES:
        await create_topic(session, NewTopic(name, 1, 1, {}))
        await eventually(partial(leaders_of, session, [name], all_there=False), SECONDS)
        await seek(session, name, {(name, 0): 0})
    await create_acls(session, RULES)
    for rule in RULES:
        await eventually(partial(list_acls, session, [rule]), SECONDS)


async def agreed(session: Session, what: What, error_code: int, operations: int) -> None:
    """Compares with Kafka's bit field of allowed operations, which only clients with DESCRIBE get."""
    answers = await explain(session, questions([Rule(what, ME, host=HERE)]))
    told = {answer.question.operation: answer.allowed for answer in answers}
    if what.type is ResourceType.TOPIC:
        del told[Operation.CREATE]  # also by what is allowed on the cluster, which the field leaves out
    if error_code:
        assert told[Operation.DESCRIBE] is False
        return
    truth = {operation: bool(operations >> operation & 1) for operation in told}
    if None in told.values():
        assert (set(told.values()), set(truth.values())) == ({None}, {True}), "a setting decides, which Kafka hides"
    else:
        assert told == truth


@pytest.mark.parametrize("name", NAMES)
def test_acl_explain_matches_kafkas_authorized_operations_for_a_topic(bootstrap: str, name: str) -> None:
    async def work(session: Session) -> None:
        question = MetadataRequest(topics=[MetadataRequestTopic(name=name)], include_topic_authorized_operations=True)
        (found,) = (await session.ask(question, MetadataResponse)).topics
        await agreed(session, What(ResourceType.TOPIC, name), found.error_code, found.topic_authorized_operations)

    run(Target((bootstrap,), 60.0), work)


@pytest.mark.parametrize("name", NAMES)
def test_acl_explain_matches_kafkas_authorized_operations_for_a_group(bootstrap: str, name: str) -> None:
    async def work(session: Session) -> None:
        question = DescribeGroupsRequest(groups=[name], include_authorized_operations=True)
        (found,) = (await session.ask(question, DescribeGroupsResponse)).groups
        denied = found.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
        await agreed(session, What(ResourceType.GROUP, name), denied, found.authorized_operations)

    run(Target((bootstrap,), 60.0), work)


def test_acl_explain_matches_kafkas_authorized_operations_for_the_cluster(bootstrap: str) -> None:
    async def work(session: Session) -> None:
        question = DescribeClusterRequest(include_cluster_authorized_operations=True)
        found = await session.ask(question, DescribeClusterResponse)
        await agreed(session, THE_CLUSTER, found.error_code, found.cluster_authorized_operations)

    run(Target((bootstrap,), 60.0), work)
