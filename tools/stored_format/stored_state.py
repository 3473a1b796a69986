"""Writes and reads what a cluster stores beside the records of topics: users, ACLs, quotas, transactions, and groups of
every kind. `archives.py` puts it into the archives.

The members of the groups never leave, so the archives have their subscriptions and assignments. The open transaction
times out while the cluster is down. The later version must therefore find its partitions and abort it there, or its
record blocks consumers for ever.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from typing import Any, Final

from confluent_kafka import AcknowledgeType, Consumer, KafkaError, Producer, ShareConsumer, TopicPartition

from sprawl.admin.session import Session, Target, run
from sprawl_protocol.message import Request, Response, Struct
from sprawl_protocol.messages import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    DescribeAclsRequest,
    DescribeAclsResponse,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)
from sprawl_protocol.messages.streams_groups import Subtopology, Topology

USER: Final = "ann"
PASSWORD: Final = "a password of ann"
TRANSACTIONAL: Final = "paid"
"""Topic with the transactions."""
OPEN_SECONDS: Final = 60
"""Timeout of the open transaction: longer than writing takes, and shorter than any way of the archive to a test."""
SETTINGS: Final = {
    "authorizer.class.name": "StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "transaction.state.log.num.partitions": "4",
    "share.coordinator.state.topic.num.partitions": "4",
    "group.consumer.session.timeout.ms": "60000",
    "group.share.session.timeout.ms": "60000",
    "group.streams.session.timeout.ms": "60000",
    "group.streams.initial.rebalance.delay.ms": "0",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
}
_COMMANDS: Final = (
    ("user", "create", USER, "--mechanism", "scram-sha-256"),
    ("acl", "create", f"User:{USER}", "read,describe", "--topic", "plain"),
    ("acl", "create", f"User:{USER}", "read", "--group", "of-", "--prefixed"),
    ("acl", "create", "User:bob", "write", "--topic", "plain", "--deny", "--host", "10.0.0.1"),
    ("quota", "alter", "--user", USER, "--client", "*", "--set", "producer_byte_rate=1000000"),
    ("config", "alter", "group", "of-share", "--set", "share.auto.offset.reset=earliest"),
)
_TRANSACTIONS: Final = ("committed", "aborted", "open")
_RECORDS: Final = 5
"""Number of records in each transaction, and in the topic of the share group."""
_ACCEPTED: Final = 3
COMMITTED: Final = [*(f"committed {number}" for number in range(_RECORDS)), "after the open transaction"]
"""Returned by `read_committed` once the open transaction is aborted."""
_MEMBER: Final = "AAAAAAAAAAAAAAAAAAAAAQ"
_RETRIABLE: Final = frozenset({"client_host", "error_message", "throttle_time_ms", "authorized_operations"})
"""Fields that differ from run to run, or tell nothing about what is stored."""
_UNSET: Final[tuple[Any, ...]] = (None, "", -1, 0, [], {})
_ANY: Final = 1
"""Matches all ACLs, whatever their resource, pattern, operation or permission."""


def write_state(bootstrap: str) -> None:
    """The topics `plain`, `shared` and `paid` must exist."""
    for words in _COMMANDS:
        command = [sys.executable, "-m", "sprawl.admin.cli", *words, "--bootstrap-server", bootstrap]
        subprocess.run(command, input=PASSWORD.encode() + b"\n", check=True, stdout=subprocess.DEVNULL)
    _write_transactions(bootstrap)
    _share(bootstrap)
    run(Target((bootstrap,), 60.0), _join_all, once=True)


def _write_transactions(bootstrap: str) -> None:
    for name in _TRANSACTIONS:
        producer = Producer({
            "bootstrap.servers": bootstrap,
            "transactional.id": name,
            "transaction.timeout.ms": OPEN_SECONDS * 1000,
        })  # fmt: skip
        producer.init_transactions(60)
        producer.begin_transaction()
        for number in range(_RECORDS):
            producer.produce(TRANSACTIONAL, f"{name} {number}")
        assert producer.flush(60) == 0
        if name == "committed":
            reader = Consumer({"bootstrap.servers": bootstrap, "group.id": "of-transactions"})
            places = [TopicPartition("plain", 1, 11)]
            producer.send_offsets_to_transaction(places, reader.consumer_group_metadata(), 60)
            producer.commit_transaction(60)
        elif name == "aborted":
            producer.abort_transaction(60)
    last = Producer({"bootstrap.servers": bootstrap})
    last.produce(TRANSACTIONAL, COMMITTED[-1])
    for number in range(_RECORDS):
        last.produce("shared", str(number))
    assert last.flush(60) == 0


def _share(bootstrap: str) -> None:
    """Accepts the first records of a partition in a share group, releases the others, and leaves."""
    member = ShareConsumer({
        "bootstrap.servers": bootstrap,
        "group.id": "of-share",
        "share.acknowledgement.mode": "explicit",
    })  # fmt: skip
    member.subscribe(["shared"])
    taken: set[int | None] = set()
    while len(taken) < _RECORDS:
        for message in member.poll(1):
            assert message.error() is None, message.error()
            accepted = (message.offset() or 0) < _ACCEPTED
            member.acknowledge(message, AcknowledgeType.ACCEPT if accepted else AcknowledgeType.RELEASE)
            taken.add(message.offset())
        assert set(member.commit_sync(60).values()) <= {None}
    member.close()


async def _join_all(session: Session) -> None:
    """Joins a member to a group of each kind. None of them leaves."""
    at = await session.coordinator("of-classic")
    join = JoinGroupRequest(
        group_id="of-classic",
        session_timeout_ms=300_000,
        rebalance_timeout_ms=300_000,
        protocol_type="consumer",
        protocols=[JoinGroupRequestProtocol(name="range", metadata=b"subscription")],
    )
    joined = await session.ask(join, JoinGroupResponse, at, version=3)
    sync = SyncGroupRequest(
        group_id="of-classic",
        generation_id=joined.generation_id,
        member_id=joined.member_id,
        assignments=[SyncGroupRequestAssignment(member_id=joined.member_id, assignment=b"assignment")],
    )
    _succeeded(await session.ask(sync, SyncGroupResponse, at, version=3))
    await _commit(session, "of-classic", joined.member_id, joined.generation_id)

    for group, request, answer in (
        ("of-consumer", ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse),
        ("of-share", ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse),
        ("of-streams", StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse),
    ):
        at = await session.coordinator(group)
        beat = request(group_id=group, member_id=_MEMBER, member_epoch=0)
        if isinstance(beat, StreamsGroupHeartbeatRequest):
            beat.topology = Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=["plain"])])
            beat.active_tasks = beat.standby_tasks = beat.warmup_tasks = []
            beat.process_id = _MEMBER
        else:
            beat.subscribed_topic_names = ["shared" if group == "of-share" else "plain"]
        if isinstance(beat, ConsumerGroupHeartbeatRequest):
            beat.topic_partitions = []
        if not isinstance(beat, ShareGroupHeartbeatRequest):
            beat.rebalance_timeout_ms = 300_000
        found = _succeeded(await session.ask(beat, answer, at))
        if group != "of-share":
            await _commit(session, group, _MEMBER, found.member_epoch)


async def _commit(session: Session, group: str, member: str, epoch: int) -> None:
    places = [OffsetCommitRequestPartition(partition_index=each, committed_offset=20 + each) for each in range(2)]
    request = OffsetCommitRequest(
        group_id=group,
        member_id=member,
        generation_id_or_member_epoch=epoch,
        topics=[OffsetCommitRequestTopic(name="plain", partitions=places)],
    )
    answer = await session.ask(request, OffsetCommitResponse, await session.coordinator(group), version=9)
    assert not any(each.error_code for each in answer.topics[0].partitions), answer


def _succeeded(answer: Any) -> Any:
    assert not answer.error_code, answer
    return answer


def read_state(bootstrap: str) -> dict[str, Any]:
    """Returns users, ACLs, quotas and groups, in a form to compare."""
    return run(Target((bootstrap,), 60.0), _read)


async def _read(session: Session) -> dict[str, Any]:
    async def asked(request: Request, answer: type[Response], group: str | None = None, version: int = 1) -> Any:
        """`version` is pinned, because later ones may have more fields."""
        at = None if group is None else await session.coordinator(group)
        return _plain(await session.ask(request, answer, at, version=version))

    any_acl = DescribeAclsRequest(
        resource_type_filter=_ANY,
        resource_name_filter=None,
        pattern_type_filter=_ANY,
        principal_filter=None,
        host_filter=None,
        operation=_ANY,
        permission_type=_ANY,
    )
    share = DescribeShareGroupOffsetsRequest(
        groups=[DescribeShareGroupOffsetsRequestGroup(group_id="of-share", topics=None)]
    )
    described: dict[str, tuple[Request, type[Response]]] = {
        "of-classic": (DescribeGroupsRequest(groups=["of-classic"]), DescribeGroupsResponse),
        "of-consumer": (ConsumerGroupDescribeRequest(group_ids=["of-consumer"]), ConsumerGroupDescribeResponse),
        "of-share": (ShareGroupDescribeRequest(group_ids=["of-share"]), ShareGroupDescribeResponse),
        "of-streams": (StreamsGroupDescribeRequest(group_ids=["of-streams"]), StreamsGroupDescribeResponse),
    }
    return {
        "groups": {name: await asked(*each, name) for name, each in described.items()},
        "offsets": {
            name: await asked(
                OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=name, topics=None)]),
                OffsetFetchResponse,
                name,
                version=8,
            )
            for name in ("of-classic", "of-consumer", "of-streams", "of-transactions")
        },
        "share offsets": await asked(share, DescribeShareGroupOffsetsResponse, "of-share"),
        "users": await asked(DescribeUserScramCredentialsRequest(users=None), DescribeUserScramCredentialsResponse),
        "acls": await asked(any_acl, DescribeAclsResponse),
        "quotas": await asked(DescribeClientQuotasRequest(), DescribeClientQuotasResponse),
    }


def _plain(value: Any) -> Any:
    """Returns a message as JSON has it, without fields that are not set."""
    if isinstance(value, Struct):
        names = [field.name for field in value.FIELDS if field.name not in _RETRIABLE]
        fields = {name: _plain(getattr(value, name)) for name in names}
        return {name: content for name, content in fields.items() if content not in _UNSET}
    if isinstance(value, list):
        return sorted(map(_plain, value), key=str)
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).decode()
    return value if isinstance(value, int | float | str | None) else str(value)


def read_committed(bootstrap: str) -> list[str]:
    """Waits until the open transaction is aborted. Returns the committed records of the topic with transactions."""
    run(Target((bootstrap,), 60.0), _wait_for_the_abort)
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": "of-transactions",
        "isolation.level": "read_committed",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
    })  # fmt: skip
    consumer.assign([TopicPartition(TRANSACTIONAL, 0, 0)])
    found = []
    while (message := consumer.poll(60)) is not None and message.error() is None:
        found.append((message.value() or b"").decode())
    consumer.close()
    return found


async def _wait_for_the_abort(session: Session) -> None:
    at = await session.coordinator_of_transaction("open")
    question = DescribeTransactionsRequest(transactional_ids=["open"])
    async with asyncio.timeout(60):
        while True:
            (found,) = (await session.ask(question, DescribeTransactionsResponse, at)).transaction_states
            if found.transaction_state == "CompleteAbort":
                return
            await asyncio.sleep(0.1)


def check_login(bootstrap: str) -> None:
    """Logs in as the stored user, who may read one topic and no other."""
    consumer = Consumer({
        "bootstrap.servers": bootstrap,
        "group.id": "of-logins",
        "auto.offset.reset": "earliest",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": USER,
        "sasl.password": PASSWORD,
    })  # fmt: skip
    consumer.assign([TopicPartition("plain", 0, 0)])
    message = consumer.poll(60)
    assert message is not None and message.error() is None, message and message.error()
    refused = consumer.list_topics("trimmed", timeout=60).topics["trimmed"].error
    assert refused == KafkaError.TOPIC_AUTHORIZATION_FAILED, refused
    consumer.close()
