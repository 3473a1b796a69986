"""The balancer benchmark's table. The benchmark itself needs root, and takes 45 minutes."""

from __future__ import annotations

import math

from tools.bench.balancer.scenarios import BalancerVariant
from tools.bench.balancer.table import markdown
from tools.bench.balancer.trial import BalancerRunResult


def test_table_compares_each_round_with_its_own_baseline() -> None:
    loads = {1: 0.3, 2: 0.3, 3: 1.8}
    off = [BalancerRunResult(200, p99_ms, loads, {}, [], quiet_p99_ms=30) for p99_ms in (1000, math.inf)]
    default = [
        BalancerRunResult(40, 250, loads, {1: 0.7, 3: 0.8}, [-20.2, -20.1], quiet_p99_ms=20),
        BalancerRunResult(40, 250, loads, {}, []),
    ]
    table = markdown({("busy", BalancerVariant.OFF): off, ("busy", BalancerVariant.DEFAULT): default})
    assert table.splitlines()[2:] == [
        "| busy | off | 200; 200 | 1,000; undelivered |  |  |  | 30/30/180; 30/30/180 | 30; 30 |",
        (
            "|  | default | 40; 40 | 250; 250 | 0.25; - | 2, first at -20 s; none | 70/-/80; - | 30/30/180; 30/30/180 "
            "| 20; undelivered |"
        ),
    ]


def test_table_warns_if_the_host_stalled_the_clients() -> None:
    stalled = BalancerRunResult(200, 1000, {}, {}, [], client_stall_ms=900)
    assert "stalled the clients for up to 900 ms" in markdown({("busy", BalancerVariant.OFF): [stalled]})
