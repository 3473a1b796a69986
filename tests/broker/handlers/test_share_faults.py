"""Members of a share group, lock timeouts and new leaders at once, over one real partition on virtual time.

Planted bugs prove that the rules find them. `tests/scenarios/test_share_groups_simulated.py` has whole nodes.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.record_states import DeliverySettings
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.handlers import test_share_fetch
from tests.broker.handlers.sharing import ACCEPT, RELEASE, Member, produce, shared
from tests.broker.partitions.building import image
from tests.broker.share.states import TOPIC
from tools.simulate.planting import Mutant, planted

SEEDS = range(5)
RECORDS = 12
LOCK = 0.02
"""Seconds that a member has for a record."""
CHANGES = 5
"""Changes of the leader. The last one must not hide that a record was forgotten."""


@on_virtual_time
async def share_through_faults(directory: Path, seed: int) -> None:
    """Raises `AssertionError` if a record is accepted twice or too late, `TimeoutError` if one is never finished."""
    accepted, random = Counter[int](), Random(seed)
    unsure: set[int] = set()
    """An acceptance may be stored although its answer is an error, because the leader changed."""
    async with shared(directory, settings=DeliverySettings(lock_ms=int(LOCK * 1000), delivery_limit=1000)) as node:
        await produce(node.led, RECORDS)
        node.states.latency = lambda: random.choice((0.0, 0.001, 1.5 * LOCK))
        first_epoch, time = node.led.leader_epoch, asyncio.get_running_loop().time

        async def finished() -> bool:
            try:
                share = node.partitions.get(SharePartitionKey("g", TOPIC, 0))
                await share.loaded()
            except ApiError:
                return False
            return share.records.start_offset == RECORDS

        async def consume(number: int) -> None:
            member = Member(node, f"m{number}", number)
            while not await finished():
                response = await member.raw_fetch(max_wait_ms=5, max_records=random.randint(1, 9), share_acquire_mode=1)
                if response.error_code:
                    member.epoch = 0  # opens another session
                    continue
                found, received = [each for topic in response.responses for each in topic.partitions], time()
                for record in (one for each in found for one in each.acquired_records):
                    await asyncio.sleep(random.choice((0, 0, 0.001, 0.02, 0.025)))
                    kind = random.choice((ACCEPT, ACCEPT, RELEASE))
                    offsets = range(record.first_offset, record.last_offset + 1)
                    late = time() - received > LOCK
                    code = await member.acknowledge((record.first_offset, record.last_offset, kind))
                    assert not (late and code is ErrorCode.NONE), "others may have the record already"
                    if kind == ACCEPT:
                        (accepted if code is ErrorCode.NONE else unsure).update(offsets)
                if random.random() < 0.1 and node.led.leader_epoch < first_epoch + CHANGES:
                    node.led.lead(image(node.led.leader_epoch + 1, (1,), (1,)))

        async with asyncio.timeout(3):
            await asyncio.gather(*(consume(number) for number in range(3)))
    assert set(accepted.values()) <= {1}
    assert accepted.keys() | unsure == set(range(RECORDS))


@pytest.mark.parametrize("seed", SEEDS)
def test_lock_timeouts_and_leader_changes_lose_no_records(tmp_path: Path, seed: int) -> None:
    share_through_faults(tmp_path, seed)


MISTAKES = (
    Mutant(
        "timeout-and-acknowledgement-both-win",
        "sprawl.broker.share.record_states:RecordStatus.is_held",
        "and self.write is None",
        "",
    ),
    Mutant(
        "new-leader-forgets-finished-records",
        "sprawl.broker.share.led_share_partition:LedSharePartition._load",
        "self._delivery_settings, start, state.batches",
        "self._delivery_settings, start, ()",
    ),
    Mutant(
        "released-record-forgotten",
        "sprawl.broker.share.share_partition:SharePartition._set_state",
        "self._search_start = min(self._search_start, first)",
        "pass",
    ),
    Mutant(
        "acknowledgement-of-a-record-that-another-member-has",
        "sprawl.broker.share.transitions:lock_violation",
        "or lock.last.member_id != member_id",
        "",
    ),
)


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.name)
def test_planted_bugs_are_caught(tmp_path: Path, mistake: Mutant) -> None:
    with planted(mistake), pytest.raises((AssertionError, TimeoutError)):
        for seed in range(20):
            share_through_faults(tmp_path / str(seed), seed)


def test_planted_bug_that_skips_storing_the_start_offset_is_caught(tmp_path: Path) -> None:
    mistake = Mutant(
        "latest-resolved-twice",
        "sprawl.broker.share.led_share_partition:LedSharePartition._load",
        "await self._states.write(self.key, state.state_epoch, StateUpdate(self.leader_epoch, start))",
        "pass",
    )
    with planted(mistake), pytest.raises(AssertionError):
        asyncio.run(test_share_fetch.test_latest_is_resolved_once_and_stored(tmp_path))
