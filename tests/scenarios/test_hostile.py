"""The verdict of `python -m tools.hostile`, and the bytes that it sends."""

from __future__ import annotations

import pytest

from sprawl_protocol.compression import Codec
from sprawl_protocol.records import HEADER_SIZE, read_header
from tools.hostile import requests
from tools.hostile.measures import HostileLimits, Measure, p99

QUIET = Measure(p99_ms=1.0, login_ms=1.0, memory_mb=100.0)


@pytest.mark.parametrize(
    ("attacked", "exceeded"),
    [
        (Measure(2.0, 50.0, 110.0), []),
        (Measure(3.0, 1.0, 100.0), ["p99 is 3.0 times as long"]),
        (Measure(1.0, 1.0, 150.0), ["memory is 50% more"]),
    ],
)
def test_harm_beyond_the_limits_is_named(attacked: Measure, exceeded: list[str]) -> None:
    assert HostileLimits(latency_ratio=2.0, memory_percent=10.0).exceeded(QUIET, attacked) == exceeded


def test_the_slowest_hundredth_counts() -> None:
    assert p99([*range(98), 500.0, 600.0]) == 600.0


def test_the_bomb_is_a_small_batch() -> None:
    request = requests.bomb()
    assert len(request) < 100_000
    batch = request[request.index(b"(\xb5/\xfd") - HEADER_SIZE :]
    assert read_header(batch).compression == Codec.ZSTD
