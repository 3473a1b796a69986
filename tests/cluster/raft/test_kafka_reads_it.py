"""Kafka's own tool reads our metadata log and snapshots, records of every kind, where Java and Kafka are at hand."""

from __future__ import annotations

import json
import re
from pathlib import Path
from uuid import UUID

import pytest

from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import (
    RECORDS,
    AccessControlEntryRecord,
    BrokerEndpoint,
    BrokerRegistrationChangeRecord,
    ClientQuotaRecord,
    ConfigRecord,
    Control,
    DelegationTokenRecord,
    FeatureLevelRecord,
    FenceBrokerRecord,
    MetadataRecord,
    NoOpRecord,
    PartitionChangeRecord,
    PartitionRecord,
    ProducerIdsRecord,
    QuotaEntityData,
    RegisterBrokerRecord,
    RemoveAccessControlEntryRecord,
    RemoveDelegationTokenRecord,
    RemoveTopicRecord,
    RemoveUserScramCredentialRecord,
    TopicRecord,
    UnfenceBrokerRecord,
    UnregisterBrokerRecord,
    UserScramCredentialRecord,
    control_batch,
    data_batch,
)
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, write_snapshot
from sprawl_protocol.messages import KRaftVersionRecord, LeaderChangeMessage, Voter, VotersRecord, VotersRecordVoter
from tests.kafka_tools import dump_log_segments

pytestmark = pytest.mark.needs("java")

ID, OTHER = UUID(int=0x1234_5678 << 64), UUID(int=0x9ABC_DEF0 << 64)
VOTERS = VotersRecord(voters=[VotersRecordVoter(voter_id=1, voter_directory_id=ID)])
RECORDED: list[MetadataRecord] = [
    FeatureLevelRecord(name="metadata.version", feature_level=29),
    RegisterBrokerRecord(
        broker_id=1,
        broker_epoch=4,
        incarnation_id=ID,
        end_points=[BrokerEndpoint(name="PLAINTEXT", host="localhost", port=9092)],
        rack="r",
        log_dirs=[OTHER],
    ),
    BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=4, fenced=-1, in_controlled_shutdown=1, log_dirs=[ID]),
    FenceBrokerRecord(id=1, epoch=4),
    UnfenceBrokerRecord(id=1, epoch=4),
    TopicRecord(name="topic", topic_id=ID),
    PartitionRecord(
        partition_id=0,
        topic_id=ID,
        replicas=[1, 2],
        isr=[1],
        leader=1,
        leader_epoch=3,
        partition_epoch=5,
        directories=[ID, OTHER],
        eligible_leader_replicas=[2],
        last_known_elr=[2],
        leader_recovery_state=1,
    ),
    PartitionChangeRecord(
        partition_id=0,
        topic_id=ID,
        isr=[1, 2],
        leader=2,
        replicas=[2, 1],
        adding_replicas=[3],
        removing_replicas=[1],
        leader_recovery_state=0,
        directories=[OTHER, ID],
        eligible_leader_replicas=[],
        last_known_elr=[1],
    ),
    ConfigRecord(resource_type=2, resource_name="topic", name="retention.ms", value="5"),
    AccessControlEntryRecord(
        id=ID,
        resource_type=2,
        resource_name="topic",
        pattern_type=3,
        principal="User:alice",
        host="*",
        operation=3,
        permission_type=3,
    ),
    RemoveAccessControlEntryRecord(id=ID),
    UserScramCredentialRecord(
        name="alice", mechanism=1, salt=b"salt", stored_key=b"stored", server_key=b"server", iterations=4096
    ),
    RemoveUserScramCredentialRecord(name="alice", mechanism=1),
    ClientQuotaRecord(
        entity=[QuotaEntityData(entity_type="user", entity_name=None)], key="producer_byte_rate", value=1024.5
    ),
    DelegationTokenRecord(
        owner="User:alice", requester="User:alice", renewers=["User:bob"], expiration_timestamp=5, token_id="t"
    ),
    RemoveDelegationTokenRecord(token_id="t"),
    ConfigRecord(resource_type=2, resource_name="topic", name="retention.ms", value=None),
    ProducerIdsRecord(broker_id=1, broker_epoch=4, next_producer_id=1000),
    RemoveTopicRecord(topic_id=ID),
    UnregisterBrokerRecord(broker_id=1, broker_epoch=4),
    NoOpRecord(),
]


def dump(path: Path) -> str:
    return dump_log_segments([path], "--cluster-metadata-decoder")


def payloads(text: str) -> list[dict[str, object]]:
    return [json.loads(each) for each in re.findall(r"payload: (\{.*\})$", text, re.MULTILINE)]


def test_kafka_reads_the_log(tmp_path: Path) -> None:
    assert {type(each) for each in RECORDED} == set(RECORDS.values()), "every kind of record"
    me = Voter(voter_id=1)
    controls: list[Control] = [
        LeaderChangeMessage(leader_id=1, voters=[me], granting_voters=[me]),
        KRaftVersionRecord(k_raft_version=1),
        VOTERS,
    ]
    path = tmp_path / "__cluster_metadata-0" / f"{0:020d}.log"
    path.parent.mkdir()
    path.write_bytes(control_batch(controls, 0, 1, 0) + data_batch(RECORDED, len(controls), 1, 0))
    text = dump(path)
    assert all(word in text for word in ("LeaderChange", "KRaftVersion", "KRaftVoters"))
    found = payloads(text)
    kinds = [re.sub(r"(?<!^)(?=[A-Z])", "_", type(each).__name__).upper() for each in RECORDED]
    assert [each["type"] for each in found] == kinds
    change = found[7]["data"]
    assert isinstance(change, dict)
    assert (change["isr"], change["leader"], change["replicas"]) == ([1, 2], 2, [2, 1])
    assert (change["addingReplicas"], change["eligibleLeaderReplicas"], change["lastKnownElr"]) == ([3], [], [1])


def test_kafka_reads_a_snapshot(tmp_path: Path) -> None:
    ids = [each for each in RECORDED if isinstance(each, ProducerIdsRecord)]
    image = apply(MetadataImage("cluster"), RECORDED[:9] + ids, offset=41, epoch=7)
    path = tmp_path / "__cluster_metadata-0" / MetadataSnapshotId(42, 7).file_name
    path.parent.mkdir()
    path.write_bytes(write_snapshot(Snapshot(image, VOTERS), 0))
    text = dump(path)
    assert "Snapshot end offset: 42, epoch: 7" in text
    assert text.index("SnapshotHeader") < text.index("KRaftVoters") < text.index("SnapshotFooter")
    assert [each["type"] for each in payloads(text)] == [
        "FEATURE_LEVEL_RECORD",
        "REGISTER_BROKER_RECORD",
        "TOPIC_RECORD",
        "PARTITION_RECORD",
        "CONFIG_RECORD",
        "PRODUCER_IDS_RECORD",
    ]
