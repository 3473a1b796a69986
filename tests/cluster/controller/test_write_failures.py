"""A change that cannot be written fails alone, and the controller's image never differs from its log."""

import asyncio
from contextlib import nullcontext
from uuid import UUID

import pytest

from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.delta import DeltaError, apply
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.migrations import apply_logged, decode_logged
from sprawl.cluster.metadata.records import (
    BrokerFeature,
    ConfigRecord,
    NoOpRecord,
    PartitionChangeRecord,
    PartitionRecord,
    ProducerIdsRecord,
    RegisterBrokerRecord,
    RemoveAccessControlEntryRecord,
    RemoveTopicRecord,
    TopicRecord,
    UnreadableRecordError,
    encode,
)
from sprawl.cluster.metadata.snapshots import Snapshot
from sprawl.cluster.raft.metadata_log import DamagedMetadataError
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.unencodable import UnencodableError
from tests.api_errors import raises_code
from tests.cluster.controller.world import start
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime import Simulation


def simulated(story):
    with Simulation(1) as world:
        node = world.node("a")
        return world.run(story(node.runtime), on=node, limit=120)


def setting(value, topic="orders"):
    return ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name=topic, name="note", value=value)


async def topics_after_restart(member, runtime):
    await member.stop()
    member = await start(runtime)
    await member.stop()
    return sorted(member.quorum.image.topics)


@pytest.mark.parametrize(
    ("records", "reason"),
    [
        ([setting("team \ud83d")], r"unpaired surrogate U\+D83D"),
        ([setting("ü" * 16_384)], "value is too long: it has 32768 bytes"),
        ([ProducerIdsRecord(next_producer_id=2**63)], "out of range"),
        ([setting("x" * 32_767)] * 513, "the limit is 16,777,216; split the request"),
    ],
)
def test_unencodable_proposal_fails_alone(records, reason):
    async def story(runtime):
        member = await start(runtime)
        epoch = member.quorum.epoch
        earlier = member.quorum.propose([TopicRecord(name="earlier", topic_id=UUID(int=501))])
        with pytest.raises(UnencodableError, match=reason):
            member.quorum.propose([TopicRecord(name="orders", topic_id=UUID(int=500)), *records])
        await asyncio.gather(earlier, member.create("later"))
        assert member.quorum.epoch == epoch
        assert await topics_after_restart(member, runtime) == ["earlier", "later"]

    simulated(story)


@pytest.mark.parametrize("validate_only", [False, True])
def test_unencodable_topic_does_not_fail_the_others_in_its_request(validate_only):
    async def story(runtime):
        member = await start(runtime)
        bad = WantedTopic("bad", 1, 1, configs={"sprawl.retention.wait.groups": "team \ud83d"})
        results = await member.controller.create_topics([bad, WantedTopic("good", 1, 1)], validate_only=validate_only)
        await member.stop()
        return results

    rejection, topic = simulated(story)
    assert isinstance(rejection, ApiError)
    assert topic.name == "good"


@pytest.mark.parametrize("is_appended", [False, True])
def test_lone_controller_begins_a_new_term_from_its_log_after_a_failed_write(is_appended):
    async def story(runtime):
        member = await start(runtime)
        quorum, log = member.quorum, member.quorum._log
        epoch = quorum.epoch

        def fail_once(*arguments):
            del log.append
            if is_appended:
                log.append(*arguments)
            raise RuntimeError("a bug")

        log.append = fail_once
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "a bug", "took effect"):
            await member.create("uncertain")
        await quorum.until(lambda image: image.epoch > epoch)
        await member.create("later")
        assert sorted(quorum.image.topics) == ["later", "uncertain"][: 1 + is_appended]
        assert await topics_after_restart(member, runtime) == sorted(quorum.image.topics)

    simulated(story)


DROPS_PROPOSALS = Mutant(
    "", "sprawl.cluster.raft.proposals:Proposals._write", "self._append(self._next_batch())", "self._unwritten.clear()"
)


@pytest.mark.parametrize("has_bug", [False, True])
def test_controller_that_loses_a_proposal_reports_a_stall(has_bug):
    async def story(runtime):
        member = await start(runtime)
        with planted(DROPS_PROPOSALS) if has_bug else nullcontext():
            member.quorum.propose([setting("x")])
            await asyncio.sleep(11)
        return member.quorum.is_stalled, round(member.quorum.commit_delay)

    assert simulated(story) == ((True, 11) if has_bug else (False, 0))


ORDERS, LOST = UUID(int=500), UUID(int=501)
ORPHANS = [
    PartitionChangeRecord(topic_id=LOST, partition_id=0, leader=2),
    PartitionRecord(topic_id=LOST, partition_id=1),
    RemoveTopicRecord(topic_id=LOST),
    RemoveAccessControlEntryRecord(id=LOST),
    TopicRecord(name="orders", topic_id=LOST),
    setting("of the second topic named orders"),
]


def image_with_broker(features):
    supported = [BrokerFeature(name=name, max_supported_version=level) for name, (_, level) in features.items()]
    records = [
        RegisterBrokerRecord(broker_id=1, features=supported),
        TopicRecord(name="orders", topic_id=ORDERS),
        PartitionRecord(topic_id=ORDERS, partition_id=0, leader=1),
    ]
    return apply(MetadataImage("cluster"), records, offset=2)


def test_orphaned_records_of_an_older_controller_are_skipped_and_logged(caplog):
    election = PartitionChangeRecord(topic_id=ORDERS, partition_id=0, leader=2)
    after = apply_logged(image_with_broker({}), [*ORPHANS, election], offset=9, epoch=1)
    (topic,) = after.topics.values()
    assert (topic.id, topic.partitions[0].leader, after.offset) == (ORDERS, 2, 9)
    assert not after.config(ConfigKind.TOPIC, "orders")
    assert "skipped 1 PartitionChangeRecord, 1 PartitionRecord" in caplog.text


def test_inconsistent_log_of_an_upgraded_cluster_is_still_an_error():
    with pytest.raises(DeltaError, match="no topic has the ID"):
        apply_logged(image_with_broker(REGISTERED), ORPHANS, offset=8, epoch=1)


def test_oversized_setting_of_an_older_controller_is_skipped(caplog):
    length = b"\xc1\xb8\x02"  # 40,000 plus one, as a varint
    stored = encode(setting("x")).replace(b"\x02x", length + b"x" * 40_000)
    assert decode_logged(stored) == NoOpRecord()
    assert "skipped 1 ConfigRecord of 400" in caplog.text
    with pytest.raises(UnreadableRecordError):
        decode_logged(stored[:100])


def test_snapshot_that_ends_inside_a_batch_is_reported_with_the_next_step():
    async def story(runtime):
        member = await start(runtime)
        before = member.quorum.image
        await member.create("orders")
        shifted = apply(before, [], offset=before.offset + 1)
        await member.quorum._log.write_snapshot(Snapshot(shifted, member.quorum.voters.to_record()))
        await member.stop()
        with pytest.raises(DamagedMetadataError, match="ends inside a batch"):
            await start(runtime)

    simulated(story)
