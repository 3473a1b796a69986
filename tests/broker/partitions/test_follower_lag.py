"""A follower's lag is the age of the records that it lacks, however many fetches it needs for them."""

import pytest

from sprawl.broker.partitions.insync import InSync

LAG_SECONDS = 10
RECORDS_PER_SECOND = 100


def seconds_in_sync(follower_offset):
    """Returns for how long the follower stays in the ISR, up to five minutes. It fetches ten times per second."""
    insync = InSync(1, (1, 2), (1, 2), 0, 0.0)
    for tick in range(3000):
        now = tick / 10
        end, offset = int(now * RECORDS_PER_SECOND), max(int(follower_offset(now)), 0)
        insync.fetched(2, 7, offset, end, now)
        if insync.proposed_isr(
            high_watermark=offset, epoch_start=0, leader_end=end, lag=LAG_SECONDS, now=now, eligible=lambda *_: True
        ):
            return now
    return 300


@pytest.mark.parametrize("queue_seconds", [0.3, 2, 9])
def test_follower_behind_a_queue_of_pipelined_requests_stays_in_sync(queue_seconds):
    assert seconds_in_sync(lambda now: (now - queue_seconds) * RECORDS_PER_SECOND) == 300


@pytest.mark.parametrize(
    ("follower_offset", "leaves_at"),
    [
        (lambda now: min(now, 5) * RECORDS_PER_SECOND, 15),
        (lambda now: now * RECORDS_PER_SECOND / 2, 20),
        (lambda now: (now - 11) * RECORDS_PER_SECOND, 10),
    ],
    ids=["stuck", "half speed", "long queue"],
)
def test_follower_leaves_once_its_lag_exceeds_the_limit(follower_offset, leaves_at):
    assert leaves_at - 1.5 < seconds_in_sync(follower_offset) <= leaves_at + 0.2


def test_silent_follower_at_a_waiting_high_watermark_rejoins_only_when_it_fetches():
    def proposed(now):
        return insync.proposed_isr(
            high_watermark=5, epoch_start=0, leader_end=9, lag=30, now=now, eligible=lambda *_: True
        )

    insync = InSync(1, (1, 2), (1, 2), 0, now=0)
    insync.fetched(2, 7, offset=5, leader_end=9, now=1)
    assert proposed(40) == (1,)
    insync.settle((1,), 1)
    assert proposed(40) is None, "it would leave and rejoin as fast as the controller responds"
    insync.fetched(2, 7, offset=9, leader_end=9, now=41)
    assert proposed(41) == (1, 2)
