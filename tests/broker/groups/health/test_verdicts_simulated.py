"""Troubles on three simulated nodes are named within five minutes, although their coordinator changes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from itertools import count
from typing import Any, NamedTuple

import pytest

from sprawl.base.client.topic_client import LATEST
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.base.wire.client import ClientError
from sprawl_protocol import messages as m
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch
from tests.node.collectors.cluster_watches import watch_brokers
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime import Simulation

pytestmark = pytest.mark.long

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "log.retention.check.interval.ms": "10000",
    "leader.imbalance.check.interval.seconds": "3600",
    "sprawl.group.max.delay.ms": "180000",
    "sprawl.routing": "any",
}
SHORT = {"retention.ms": "100000", "segment.ms": "20000"}
TOPICS = {
    "logins": (1, SHORT),
    "pages": (1, SHORT),
    "invoices": (1, {}),
    "parcels": (2, {}),
    "sales": (1, {}),
    "clicks": (2, {}),
    "postings": (1, {}),
    "photos": (1, {"max.message.bytes": "100"}),
}
STEP = 5
CAUSES = {
    "audit": VerdictKind.LOST,
    "indexer": VerdictKind.SKIPPED,
    "billing": VerdictKind.CRASH_LOOP,
    "shipping": VerdictKind.STALLED_PARTITION,
    "reports": VerdictKind.SLOW_POLL,
    "scoring": VerdictKind.HOT_KEY,
    "ledger": VerdictKind.OPEN_TRANSACTION,
    "mailer": VerdictKind.STOPPED,
    "healthy": VerdictKind.WELL,
    "cache": VerdictKind.WELL,
}
HEALTH = "sprawl.broker.groups.health"
BUGS = {
    "audit": Mutant(
        "a loss needs members",
        f"{HEALTH}.losses:LossCase._may_have_fetched",
        "uses_manual_assignment and",
        "uses_manual_assignment or not case.members or",
    ),
    "indexer": Mutant("resets of members ignored", f"{HEALTH}.losses:LossCase._observe_skips", "is_member or ", ""),
    "billing": Mutant(
        "only long stays are restarts", f"{HEALTH}.member_stays:MemberStays.restarts", "<= _SHORT", ">= _SHORT"
    ),
    "shipping": Mutant(
        "member at the end is busy",
        f"{HEALTH}.causes:TopicCase._stalled",
        "part in working}",
        "part in self.partitions}",
    ),
    "reports": Mutant("poll interval in milliseconds", f"{HEALTH}.activity:GroupActivity.joined", " / 1000", ""),
    "mailer": Mutant(
        "history not loaded",
        "sprawl.broker.groups.coordinator.shard:Shard.replay",
        "self.apply_history(record)",
        "pass",
    ),
    "cache": Mutant("no fetch positions", f"{HEALTH}.judge:GroupJudge.wants_positions", "may_fetch and", "False and"),
    "scoring": Mutant("keys never sampled", f"{HEALTH}.judge:GroupJudge.judge", "case.wanted_keys", "[]"),
    "ledger": Mutant(
        "open records count as readable",
        f"{HEALTH}.causes:TopicCase._waits_for_transaction",
        "< unread.stable",
        "<= unread.stable",
    ),
}
"""One bug for each group, which must cost the group its verdict."""


class Client:
    """Asks the first node, which passes each request on."""

    def __init__(self, world: Simulation) -> None:
        self._links = ClientLinks(world.driver.runtime, ["n1"])
        self.now_ms = world.driver.runtime.clock.wall_ms

    async def ask(self, request: Any, version: int | None = None, error: Callable[[Any], int] = lambda _: 0) -> Any:
        while True:
            try:
                answer = await (await self._links.any()).request(request, expect=request.RESPONSE, version=version)
                if not error(answer) or not ErrorCode(error(answer)).retriable:
                    return answer
            except ClientError:
                pass
            await asyncio.sleep(0.5)

    async def produce(self, topic: str, partition: int, batch: bytes, transactional_id: str | None = None) -> None:
        data = [m.TopicProduceData(name=topic, partition_data=[m.PartitionProduceData(index=partition, records=batch)])]
        await self.ask(
            m.ProduceRequest(transactional_id=transactional_id, acks=-1, timeout_ms=1000, topic_data=data), 11
        )

    def batch(self, *keys: bytes | None, size: int = 1, **producer: Any) -> bytes:
        return build_batch([Record(at, self.now_ms(), key, b"x" * size, []) for at, key in enumerate(keys)], **producer)


class Member(Client):
    """A consumer of KIP-848, which only commits."""

    def __init__(self, world: Simulation, group: str, topic: str, poll_seconds: int = 300) -> None:
        super().__init__(world)
        self._group, self._topic, self._poll_ms = group, topic, poll_seconds * 1000
        self._id, self._epoch = world.driver.runtime.token_bytes(11).hex(), 0

    async def beat(self, epoch: int | None = None) -> None:
        epoch = self._epoch if epoch is None else epoch
        joining = {
            "rebalance_timeout_ms": self._poll_ms,
            "subscribed_topic_names": [self._topic],
            "topic_partitions": [],
        }
        request = m.ConsumerGroupHeartbeatRequest(
            group_id=self._group, member_id=self._id, member_epoch=epoch, **(joining if epoch == 0 else {})
        )
        self._epoch = max((await self.ask(request, error=lambda answer: answer.error_code)).member_epoch, 0)

    async def commit(self, *offsets: int) -> None:
        await self.beat()
        partitions = [
            m.OffsetCommitRequestPartition(partition_index=at, committed_offset=offset)
            for at, offset in enumerate(offsets)
        ]
        request = m.OffsetCommitRequest(
            group_id=self._group,
            member_id=self._id,
            generation_id_or_member_epoch=self._epoch,
            topics=[m.OffsetCommitRequestTopic(name=self._topic, partitions=partitions)],
        )
        await self.ask(request, 9)

    async def read(self, offsets: Callable[[int], tuple[int, ...]]) -> None:
        """`offsets` returns the offsets after so many steps."""
        for step in count():
            await self.commit(*offsets(step))
            await asyncio.sleep(STEP)


class Stage:
    def __init__(self, world: Simulation) -> None:
        self.world = world
        self.written = 0
        """Batches in each partition."""
        self.jump = (0, 0)

    async def produce(self) -> None:
        client = Client(self.world)
        while True:
            for topic, (partitions, _) in TOPICS.items():
                for index in range(partitions):
                    keys = [b"tenant-7"] * 8 if (topic, index) == ("clicks", 0) else [None] * 2
                    await client.produce(topic, index, client.batch(*keys, size=200 if topic == "photos" else 1))
            self.written += 1
            await asyncio.sleep(STEP)

    async def audit(self) -> None:
        member = Member(self.world, "audit", "logins")
        await member.commit(2)

    async def indexer(self) -> None:
        member = Member(self.world, "indexer", "pages")
        for _ in range(40):
            await member.commit(2)
            await asyncio.sleep(STEP)
        place = m.FetchPartition(partition=0, fetch_offset=4, partition_max_bytes=1000)
        await member.ask(m.FetchRequest(topics=[m.FetchTopic(topic="pages", partitions=[place])]), 11)
        topics = [
            m.ListOffsetsTopic(name="pages", partitions=[m.ListOffsetsPartition(partition_index=0, timestamp=LATEST)])
        ]
        self.jump = (
            4,
            (await member.ask(m.ListOffsetsRequest(replica_id=-1, topics=topics))).topics[0].partitions[0].offset - 1,
        )
        await member.read(lambda _: (max(2 * self.written, self.jump[1] + 1),))

    async def mailer(self) -> None:
        """Is killed, and its session ends at the first coordinator."""
        await Member(self.world, "mailer", "invoices").commit(0)

    async def cache(self) -> None:
        """Fetches, and never commits."""
        member = Member(self.world, "cache", "sales")
        while True:
            await member.beat()
            place = m.FetchPartition(partition=0, fetch_offset=2 * self.written, partition_max_bytes=1000)
            await member.ask(m.FetchRequest(topics=[m.FetchTopic(topic="sales", partitions=[place])]), 11)
            await asyncio.sleep(STEP)

    async def billing(self) -> None:
        while True:
            member = Member(self.world, "billing", "invoices")
            await member.commit(3)
            await member.beat(-1)
            await asyncio.sleep(20)

    async def reports(self) -> None:
        member = Member(self.world, "reports", "sales", poll_seconds=10)
        while True:
            await member.commit(1)
            await asyncio.sleep(10)
            await member.beat(-1)
            await asyncio.sleep(3)

    async def ledger(self) -> None:
        client = Client(self.world)
        begin = m.InitProducerIdRequest(transactional_id="etl", transaction_timeout_ms=900_000)
        await client.ask(m.FindCoordinatorRequest(key="etl", key_type=1), 3, lambda answer: answer.error_code)
        producer = await client.ask(begin, 4, lambda answer: answer.error_code)
        add = m.AddPartitionsToTxnRequest(
            v3_and_below_transactional_id="etl",
            v3_and_below_producer_id=producer.producer_id,
            v3_and_below_producer_epoch=producer.producer_epoch,
            v3_and_below_topics=[m.AddPartitionsToTxnTopic(name="postings", partitions=[0])],
        )
        await client.ask(add, 3)
        identity = {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch, "base_sequence": 0}
        await client.produce("postings", 0, client.batch(None, transactional=True, **identity), "etl")

    async def play(self) -> list[asyncio.Task[None]]:
        await self.ledger()
        await Client(self.world).ask(m.FindCoordinatorRequest(key="audit"), 3, lambda answer: answer.error_code)
        roles = [
            self.produce(),
            self.audit(),
            self.indexer(),
            self.mailer(),
            self.cache(),
            self.billing(),
            self.reports(),
            Member(self.world, "shipping", "parcels").read(lambda _: (2 * self.written, 2)),
            Member(self.world, "scoring", "clicks").read(lambda step: (2 * step, 2 * self.written)),
            Member(self.world, "ledger", "postings").read(lambda _: (0,)),
            Member(self.world, "healthy", "parcels").read(lambda _: (2 * self.written,) * 2),
        ]
        return [asyncio.create_task(role) for role in roles]


class Outcome(NamedTuple):
    verdicts: dict[str, Verdict]
    alerts: dict[str, Alert]
    events: list[dict]
    jump: tuple[int, int]


def staged(monkeypatch: pytest.MonkeyPatch) -> Outcome:
    watches = watch_brokers(monkeypatch)

    async def scene(cluster: SimulatedCluster) -> Outcome:
        world = cluster.world
        links = ClientLinks(world.driver.runtime, ["n1"])
        for topic, (partitions, settings) in TOPICS.items():
            await create(links, partitions=partitions, replicas=3, min_isr=2, topic=topic, settings=settings)
        stage = Stage(world)
        roles = await stage.play()
        await asyncio.sleep(60)
        services = cluster.members[1].node.services
        former = services.groups.service.topic.leader_of("audit")
        replicas = [node for node in (1, 2, 3) if node != former]
        partitions = [m.ReassignablePartition(partition_index=0, replicas=replicas)]
        topics = [m.ReassignableTopic(name="__consumer_offsets", partitions=partitions)]
        await Client(world).ask(m.AlterPartitionReassignmentsRequest(topics=topics))
        await asyncio.sleep(240)
        for role in roles:
            assert not role.done() or role.result() is None
            role.cancel()

        coordinator = services.groups.service.topic.leader_of("audit")
        assert coordinator != former
        assert not watches[former].health.verdicts
        verdicts = {verdict.group: verdict for verdict in watches[coordinator].health.verdicts}
        alerts = {state.alert.subject: state.alert for watch in watches.values() for state in watch.alerts.firing}
        events = await cluster.members[1].machine.run(services.metadata.events.past(200))
        return Outcome(verdicts, alerts, events, stage.jump)

    return run_cluster(scene, 3, SETTINGS, limit=400)


def test_troubles_are_named_on_three_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    verdicts, alerts, events, jump = staged(monkeypatch)
    assert {group: verdict.kind for group, verdict in verdicts.items()} == CAUSES
    assert (verdicts["scoring"].key, verdicts["ledger"].transactional_id) == ("tenant-7", "etl")
    assert {subject.split("/")[0] for subject in alerts} >= verdicts.keys() - {"healthy", "cache"}
    (refused,) = (alert for alert in alerts.values() if alert.kind == "SprawlProducerRefused")
    assert refused.subject.startswith("photos/")
    assert "max.message.bytes" in refused.text
    assert "tenant-7" not in alerts["scoring/clicks"].text
    losses = {(event["kind"], event["subject"]): event["offsets"][0] for event in events if "offsets" in event}
    skipped = losses["records-skipped", "group indexer"]
    assert (skipped["first"], skipped["last"]) == jump
    assert losses["unread-records-deleted", "group audit"]["first"] == 2


def test_planted_bugs_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """One run is enough, because each bug lies in the evidence for another trouble."""
    with ExitStack() as planting:
        for bug in BUGS.values():
            planting.enter_context(planted(bug))
        verdicts = staged(monkeypatch).verdicts
    assert {group for group, kind in CAUSES.items() if verdicts[group].kind is not kind} == BUGS.keys()
