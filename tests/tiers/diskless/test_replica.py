"""The replica of a diskless partition."""

from __future__ import annotations

from sprawl.broker.partitions.replica import ReplicaEvents
from sprawl.storage.log.log import Log
from sprawl.tiers.diskless.replica import DisklessReplica
from sprawl.tiers.diskless.writer import JournalWriter
from tests.broker.partitions.building import image
from tests.tiers.diskless.gated_writer import run_gated_writer


def test_an_only_replica_shares_no_records_while_another_node_may_lead() -> None:
    async def story(log: Log, writer: JournalWriter, *_: object) -> None:
        async def nothing(_: int) -> None:
            return None

        is_sure = False
        replica = DisklessReplica(
            log,
            node_id=1,
            clock=log._clock,
            writer=writer,
            record_start=nothing,
            holds_lease=lambda: is_sure,
            events=ReplicaEvents(),
        )
        replica.lead(image(3, (1,), (1,)))
        assert not replica.was_leader_at(0.0)
        assert replica.has_silent_candidate(0.0)
        is_sure = True
        assert replica.was_leader_at(0.0)

    run_gated_writer(story)
