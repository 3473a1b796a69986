"""The comparison under keyed loads finds the highest rate, and reports medians, ranges and missed aims."""

from __future__ import annotations

import math

import pytest

from tools.bench.keyed.__main__ import HIGHEST, KeyedCase, highest_rate, parse_cases
from tools.bench.keyed.report import KeyedReport
from tools.keyed.load import KeyedLoad, KeyedResult
from tools.keyed.overload import consumer_delays


@pytest.mark.parametrize("limit", [700, 39_000, 40_000, 250_000])
def test_the_search_ends_close_below_the_limit(limit):
    assert limit / 1.13 <= highest_rate(lambda rate: rate <= limit, 40_000, 1.5) <= limit


def test_the_search_ends_if_no_rate_is_kept():
    assert highest_rate(lambda rate: False, 40_000, 1.5) == 0


def test_a_load_names_its_rates():
    assert parse_cases("lz4") == [KeyedCase(KeyedLoad(codec="lz4"))]
    assert parse_cases("java:700,highest") == [KeyedCase(KeyedLoad(700)), KeyedCase(KeyedLoad(), HIGHEST)]


def test_the_tables_show_medians_ranges_and_missed_aims():
    report = KeyedReport()
    for acknowledged in (4.0, 9.0, 5.0):
        report.add(KeyedLoad(), "Kafka", KeyedResult(acknowledged, 20, 5, 20, 1, 100, 1))
        report.add(KeyedLoad(), "Sprawl", KeyedResult(8.0, 20, 10, math.inf, 0.5, 50, 1))
    lines = report.markdown().splitlines()
    assert lines[2].startswith("| Java, 10,000 records/s | Kafka | 5.0 (4.0 to 9.0) |")
    assert "falls behind" in lines[3]
    assert lines[-1].endswith("records/s | 1.60 | 1.00 | 2.00 **misses 1.0** | inf **misses 1.0** | 0.50 | 0.50 |")


def test_a_ratio_to_a_kafka_that_compiles_during_the_rounds_is_marked():
    report = KeyedReport()
    for rate, percent in ((1000, 1), (2000, 30)):
        report.add(KeyedLoad(rate), "Kafka", KeyedResult(1, 1, 1, 1, 1, 1, 1, compiling_percent=percent))
        report.add(KeyedLoad(rate), "Sprawl", KeyedResult(1, 1, 1, 1, 1, 1, 1))
    assert ["JIT active" in row for row in report.markdown().splitlines()[-2:]] == [False, True]


def test_the_chart_has_the_median_and_the_99th_percentile_for_each_rate_that_a_broker_keeps():
    report = KeyedReport()
    for rate, consumed in ((1000, 5), (2000, 9), (4000, math.inf)):
        report.add(KeyedLoad(rate), "Sprawl", KeyedResult(1, 1, consumed, 2 * consumed, 1, 1, 1))
    report.add(KeyedLoad(partitions=1000), "Sprawl", KeyedResult(1, 1, 1, 1, 1, 1, 1))
    assert report.chart().count("<circle") == 4


def test_a_consumer_is_as_late_as_its_slowest_partition():
    ends = [(1.0, [0, 0]), (2.0, [5, 5]), (3.0, [9, 9])]
    positions = [(0.5, [0, 0]), (2.1, [9, 4]), (4.5, [9, 5])]
    assert list(consumer_delays(ends, positions)) == [0.0, 2.5, math.inf]
