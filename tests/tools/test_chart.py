"""Charts put points where their numbers belong, on linear and on logarithmic axes."""

from __future__ import annotations

from xml.etree import ElementTree

import pytest

from tools.bench.chart import line_chart, log_charts


def _points(text: str) -> list[tuple[float, float]]:
    circles = ElementTree.fromstring(text).findall("{*}circle")
    return [(float(circle.attrib["cx"]), float(circle.attrib["cy"])) for circle in circles]


def test_a_chart_puts_the_greatest_value_at_the_top_and_zero_at_the_bottom() -> None:
    points = _points(line_chart("t", "x", "y & z", {"a": [(1, 0.0), (10, 5.0), (100, 10.0)]}, log_x=True))
    assert points[1][0] - points[0][0] == pytest.approx(points[2][0] - points[1][0], abs=0.2)
    assert [y for _, y in points] == [300.0, 175.0, 50.0]


def test_a_chart_of_zeros_is_still_a_chart() -> None:
    ElementTree.fromstring(line_chart("t", "x", "y", {"a": [(0, 0.0), (5, 0.0)]}, log_x=False))


def test_equal_ratios_are_equally_far_apart_on_logarithmic_axes() -> None:
    first, second, third = _points(log_charts("t", "x", {"y": {"a": [(1, 0.1), (10, 10.0), (100, 1000.0)]}}))
    assert second[0] - first[0] == pytest.approx(third[0] - second[0], abs=0.2)
    assert first[1] - second[1] == pytest.approx(second[1] - third[1], abs=0.2)
    assert first[1] > second[1] > third[1]


def test_small_charts_lie_side_by_side_and_name_their_lines_once() -> None:
    lines = {"Kafka": [(1, 3.0), (10, 4.0)], "Sprawl": [(1, 3.5)]}
    text = log_charts("t", "x", {"one": lines, "two": lines, "three": lines})
    points = _points(text)
    assert len(points) == 9
    assert points[3][0] - points[0][0] == pytest.approx(360)
    assert points[6][1] > points[0][1]
    assert text.count(">Kafka<") == text.count(">Sprawl<") == 1


def test_one_point_is_a_chart() -> None:
    assert len(_points(log_charts("t", "x", {"y": {"a": [(1000, 7.0)]}}))) == 1
