"""Fsync latency measurement and slow disk detection."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.runtime.real.runtime import RealRuntime
from sprawl.base.runtime.sync_meter import SyncMeter
from sprawl.cluster.gossip.digest import Digest, decode, encode
from sprawl.cluster.gossip.probation import FIRST_PROBATION, LONGEST_PROBATION
from sprawl.cluster.gossip.sync_times import DiskComparison, SyncGauge


async def test_meter_tracks_the_oldest_in_flight_fsync():
    now = 0.0
    meter = SyncMeter(lambda: now)
    first, second = asyncio.Future(), asyncio.Future()
    meter.timed(first)
    now = 1.0
    meter.timed(second)
    now = 3.0
    assert (meter.ended, meter.oldest_in_flight) == (0, 3.0)
    first.set_result(None)
    await asyncio.sleep(0)
    assert (meter.ended, meter.seconds, meter.oldest_in_flight) == (1, 3.0, 2.0)
    second.cancel()
    await asyncio.sleep(0)
    assert (meter.ended, meter.oldest_in_flight) == (1, None)


async def test_fsync_of_a_real_file_is_timed(tmp_path):
    runtime = RealRuntime()
    file = runtime.files.open(str(tmp_path / "file"), create=True)
    sync = file.sync()
    assert runtime.files.syncs.oldest_in_flight is not None
    await sync
    assert (runtime.files.syncs.ended, runtime.files.syncs.oldest_in_flight) == (1, None)
    file.close()
    runtime.close()


def test_digest_round_trips_known_and_unknown_fsync_latency():
    assert decode(encode(Digest(sync_ms=412.34))).sync_ms == pytest.approx(412.34)
    assert decode(encode(Digest())).sync_ms is None


def gauge_after(*intervals: tuple[int, float, float | None, float]) -> float | None:
    """An interval has ended syncs, their mean time, the age of an open sync, and the lag of the event loop."""
    gauge, ended, seconds = SyncGauge(), 0, 0.0
    for count, mean, oldest_in_flight, loop_lag in intervals:
        ended += count
        seconds += count * mean
        gauge.sample(ended, seconds, oldest_in_flight, loop_lag)
    return None if gauge.sync_ms is None else round(gauge.sync_ms)


FAST = (50, 0.002, None, 0.0)


@pytest.mark.parametrize(
    ("intervals", "sync_ms"),
    [
        pytest.param([(0, 0.0, None, 0.0)], None, id="no sync yet"),
        pytest.param([FAST, (1, 0.9, None, 0.0)], 2, id="one outlier"),
        pytest.param([FAST, (2, 0.4, 0.1, 0.0), (2, 0.4, 0.3, 0.0)], 400, id="slow"),
        pytest.param([FAST, (0, 0.0, 1.0, 0.0), (0, 0.0, 2.0, 0.0)], 1000, id="hang"),
        pytest.param([FAST, (9, 0.002, 1.0, 0.0), (9, 0.002, 2.0, 0.0)], 2, id="a large file"),
        pytest.param([FAST, (9, 0.002, 5.0, 0.0), (9, 0.002, 6.0, 0.0)], 5000, id="one file hangs"),
        pytest.param([FAST, *[(3, 0.3, None, 0.2)] * 3], None, id="overloaded event loop"),
    ],
)
def test_gauge_derives_fsync_latency_from_intervals(intervals, sync_ms):
    assert gauge_after(*intervals) == sync_ms


class ComparedNodes:
    """Nodes that report once a second, and a controller that follows each verdict."""

    def __init__(self, machines: str = "abc") -> None:
        self.machines = dict(enumerate(machines, 1))
        self.comparison = DiskComparison()
        self.digests: dict[int, Digest] = {}
        self.now = 0

    def slow_after(self, seconds: int, *times: float | None, silent: tuple[int, ...] = ()) -> set[int]:
        for _ in range(seconds):
            self.now += 1
            for node, sync_ms in enumerate(times, 1):
                if node not in silent:
                    self.digests[node] = Digest(wall_ms=1000 * self.now, sync_ms=sync_ms)
            self.comparison.compare(self.digests, self.machines, self.comparison.slow, 100, self.now)
        return set(self.comparison.slow)


@pytest.mark.parametrize(
    ("machines", "times", "slow"),
    [
        pytest.param("abc", (400, 2, 3), {1}, id="one of three"),
        pytest.param("aaa", (400, 2, 3), {1}, id="one machine"),
        pytest.param("ab", (400, 2), {1}, id="one of two"),
        pytest.param("a", (400,), set(), id="alone"),
        pytest.param("abc", (90, 1, 1), set(), id="below the limit"),
        pytest.param("abc", (400, 60, 60), set(), id="not far slower"),
        pytest.param("abc", (400, 400, 400), set(), id="shared"),
        pytest.param("abc", (400, 400, 2), set(), id="most are slow"),
        pytest.param("abc", (9000, 400, 400), {1}, id="a hang among slow disks"),
        pytest.param("abc", (400, None, 2), set(), id="unknown is not fast"),
        pytest.param("aaaabc", (400, 400, 400, 400, 2, 2), {1, 2, 3, 4}, id="a large machine"),
        pytest.param("aaaabc", (2, 2, 2, 2, 400, 400), set(), id="most machines are slow"),
    ],
)
def test_slow_disks_are_detected_by_comparison_with_other_nodes(machines, times, slow):
    assert ComparedNodes(machines).slow_after(10, *times) == slow


def test_brief_latency_spike_does_not_mark_a_disk_slow():
    nodes = ComparedNodes()
    for _ in range(10):
        assert not nodes.slow_after(4, 400, 2, 2)
        assert not nodes.slow_after(1, 2, 2, 2)


def test_stale_peer_reports_do_not_confirm_a_slow_disk():
    """All disks may have become slow."""
    nodes = ComparedNodes()
    nodes.slow_after(1, 2, 2, 2)
    assert not nodes.slow_after(2, 400, 2, 2)
    assert nodes.comparison.awaits_reports(nodes.now)
    assert not nodes.slow_after(60, 400, 400, 400, silent=(2, 3))
    assert not nodes.comparison.awaits_reports(nodes.now)


@pytest.mark.parametrize("sync_ms", [60, None], ids=["just below the limit", "unknown"])
def test_disk_stays_marked_slow_until_it_is_measured_healthy(sync_ms):
    nodes = ComparedNodes()
    assert nodes.slow_after(10, 400, 2, 2) == {1}
    assert nodes.slow_after(600, sync_ms, 2, 2) == {1}


def test_slow_mark_is_cleared_if_all_disks_become_equally_slow():
    nodes = ComparedNodes()
    assert nodes.slow_after(10, 400, 2, 2) == {1}
    assert not nodes.slow_after(40, 400, 400, 400)


def test_relapses_double_the_probation_until_the_disk_is_healthy_for_an_hour():
    nodes = ComparedNodes()

    def probation() -> int:
        assert nodes.slow_after(10, 400, 2, 2) == {1}
        return next(seconds for seconds in range(1000) if not nodes.slow_after(1, 2, 2, 2))

    assert [probation() for _ in range(5)] == [FIRST_PROBATION, 60, 120, 240, LONGEST_PROBATION]
    nodes.slow_after(3700, 2, 2, 2)
    assert probation() == FIRST_PROBATION
