"""The doctor gets the state of a damaged replica's repair from its broker."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

from sprawl.base.contract.replica_loss import ReplicaLoss
from sprawl.broker.partitions.repair import Repair
from sprawl.cluster.metadata.image import LOST
from sprawl.cluster.metadata.records import PartitionChangeRecord
from sprawl_protocol.primitives import NO_ID
from tests.server.api.asked import RESTRICTED, asked
from tests.server.api.group_members import deny


async def test_loss_of_a_damaged_replica_reaches_those_who_may_describe_its_topic(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("orders")
        await api.world.produce("orders", 20)
        log = api.world.built[0].records.partitions.find("orders", 0).log
        log.damaged, log.damaged_from, log.was_opened_damaged = "a test says so", 5, True
        log.damage.loss = ReplicaLoss(((5, 9),))

        (report,) = await api.get("/v1/replica-reports")
        (status,) = report["replicas"]
        assert (status["is_damaged"], status["extent"]["end"], status["loss"]["lost"]) == (True, 20, [[5, 9]])
        (finding,) = (finding for finding in await api.get("/v1/doctor") if finding["kind"] == "damaged")
        assert finding["reason"] == "records-lost"
        assert finding["command"] == f"sprawl accept-loss --data-dir {Path(log.directory).parent}"

        await deny(api, "topic", "orders", "describe")
        assert [report["replicas"] for report in await api.get("/v1/replica-reports")] == [[]]


async def test_doctor_advises_no_election_while_the_partition_waits_for_a_repair(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(Repair, "_restore", AsyncMock(return_value=True))  # an attempt would reset the staged loss
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        services = api.world.built[0]
        log = services.records.partitions.find("orders", 0).log
        log.damaged, log.damaged_from, log.was_opened_damaged = "a test says so", 0, True
        me = services.identity.node_id
        awaited = PartitionChangeRecord(
            topic_id=log.topic_id,
            partition_id=0,
            leader=-1,
            isr=[],
            replicas=[me, me + 1],
            directories=[LOST, NO_ID],
            last_known_elr=[me],
        )
        await services.quorum.propose([awaited])
        log.damage.loss = ReplicaLoss(((5, 9),), unasked=(me + 1,))

        (finding,) = (finding for finding in await api.get("/v1/doctor") if finding["kind"] == "leaderless")
        assert finding["reason"] == "records-lost"
        assert finding["command"].startswith("sprawl accept-loss")
