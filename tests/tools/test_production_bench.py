"""The production benchmark marks every row whose figures could mislead."""

from argparse import ArgumentTypeError
from dataclasses import replace

import pytest

from tools.bench.production.__main__ import parse_load
from tools.bench.production.fleet import FleetReport, FleetRound
from tools.bench.production.load import BenchmarkUsage, ProductionRound
from tools.bench.production.report import fleet_row, table_row

USAGE = BenchmarkUsage(
    seconds=10.0,
    cpu_seconds=5.0,
    machine_utilization=0.5,
    jit_share=0.0,
    broker_bytes=200_000_000,
)
ROUND = ProductionRound(records=250_000, p50_ms=8.0, p99_ms=20.0, usage=USAGE)


def cells(*rounds):
    return [cell.strip() for cell in table_row(parse_load("bulk:25"), "Sprawl", rounds).split("|")[3:-1]]


def test_row_has_medians_and_cpu_time_per_record():
    slow = replace(ROUND, p99_ms=90.0, usage=replace(USAGE, broker_bytes=300_000_000))
    assert cells(ROUND, slow, ROUND) == ["8.0", "20 (20 to 90)", "20", "0.50", "300", ""]


def test_one_saturated_round_marks_the_row():
    assert cells(ROUND, ROUND, replace(ROUND, usage=replace(USAGE, machine_utilization=0.9)))[-1] == "saturated"


def test_row_shows_that_kafka_is_not_warm():
    assert cells(replace(ROUND, usage=replace(USAGE, jit_share=0.13)))[-1] == "JIT 13%"


def test_fleet_row_shows_errors_and_a_probe_without_records():
    healthy = FleetReport(1000, p99_ms=30.0, probe_p99_ms=9.0, errors=0, active_consumers=0, expelled_consumers=0)
    stuck = replace(healthy, probe_p99_ms=None, errors=2)
    row = fleet_row(parse_load("transactions:10:100"), "Sprawl", [FleetRound(healthy, USAGE), FleetRound(stuck, USAGE)])
    assert row == "| 100 transactions/s | Sprawl | 100 | 30 (30 to 30) | no progress | 0.50 | 200 | 2 client errors |"


@pytest.mark.parametrize("text", ["keyed", "keyed:0", "bulk:1:2", "idle:many", "unknown:1"])
def test_invalid_load_is_rejected(text):
    with pytest.raises(ArgumentTypeError):
        parse_load(text)
