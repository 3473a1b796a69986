"""The production benchmark marks every row whose figures could mislead."""

from dataclasses import replace

from tools.bench.production.__main__ import parse_load
from tools.bench.production.load import ProductionRound
from tools.bench.production.report import table_row

ROUND = ProductionRound(
    records=250_000,
    p50_ms=8.0,
    p99_ms=20.0,
    seconds=10.0,
    cpu_seconds=5.0,
    machine_utilization=0.5,
    jit_share=0.0,
    broker_bytes=200_000_000,
)


def cells(*rounds):
    return [cell.strip() for cell in table_row(parse_load("bulk:25"), "Sprawl", rounds).split("|")[3:-1]]


def test_row_has_medians_and_cpu_time_per_record():
    slow = replace(ROUND, p99_ms=90.0, broker_bytes=300_000_000)
    assert cells(ROUND, slow, ROUND) == ["8.0", "20 (20 to 90)", "20", "0.50", "300", ""]


def test_one_saturated_round_marks_the_row():
    assert cells(ROUND, ROUND, replace(ROUND, machine_utilization=0.9))[-1] == "saturated"


def test_row_shows_that_kafka_is_not_warm():
    assert cells(replace(ROUND, jit_share=0.13))[-1] == "JIT 13%"
