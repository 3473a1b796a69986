"""The replay benchmark's client against a real broker, and its model of a cloud volume."""

from dataclasses import replace

import pytest

from tools.bench import contenders
from tools.bench.replay.client import ReplayError, log_ends, replay
from tools.bench.replay.scenarios import SMALL_BATCHES
from tools.bench.replay.volume import VolumeLimits


@pytest.mark.long
def test_client_counts_what_the_broker_stored_and_fails_on_errors(tmp_path):
    broker = contenders.sprawl(tmp_path)
    load = replace(SMALL_BATCHES, producers=2, bytes_per_second=1e6)
    with broker.server:
        with broker.topic(24) as topic:
            result = replay(broker.server.port, topic, load, seconds=1)
            (ends,) = log_ends(broker.server.port, topic).values()
        assert sum(ends.values()) == len(result.latencies) * load.batches_per_request > 0
        assert 0 < result.consumed_bytes <= result.produced_bytes
        with (
            broker.topic(24, config={"max.message.bytes": "500"}) as topic,
            pytest.raises(ReplayError, match="code 10"),
        ):
            replay(broker.server.port, topic, load, seconds=1)


@pytest.mark.parametrize(("size", "requests"), [(4096, 3000), (256 * 1024, 500)], ids=["IOPS", "throughput"])
def test_volume_enforces_its_limits_after_a_burst(size, requests):
    volume = VolumeLimits()
    completions = [volume.completion(size, now=10) for _ in range(requests)]
    assert completions[0] == pytest.approx(10.001)
    assert completions[-1] == pytest.approx(10.001 + 1 - volume.burst_seconds)
