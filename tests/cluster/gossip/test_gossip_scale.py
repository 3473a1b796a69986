"""The gossip scale benchmark produces deterministic measurements and charts."""

from __future__ import annotations

from xml.etree import ElementTree

import pytest

from tools.gossip_scale.measurements import Detection, charts, detection, mistakes, together


def _nothing(_: float) -> None:
    return None


@pytest.fixture(scope="module")
def found() -> Detection:
    return detection(12, 2, 1, _nothing)


def test_failure_is_detected_by_one_node_and_then_propagates_to_all(found: Detection) -> None:
    for suspected, dead, known in zip(found.suspected, found.dead, found.known, strict=True):
        assert 0.5 <= suspected < 3
        assert suspected + 2 <= dead <= known < 20
    assert 3.5 < found.calm_packets < 4.5, "a ping out and one in, twice a second, each with its answer"
    assert found.calm_bytes < found.crash_bytes
    assert detection(12, 2, 1, _nothing) == found


def test_results_of_several_runs_are_merged(found: Detection) -> None:
    twice = together([found, found])
    assert twice.crashes == 4
    assert twice.suspected == found.suspected * 2
    assert twice.calm_bytes == found.calm_bytes


def test_charts_plot_every_series(found: Detection) -> None:
    wrong = [
        mistakes(12, loss, 1, _nothing, lifeguard=lifeguard, seconds=5)
        for lifeguard in (True, False)
        for loss in (0, 0.1)
    ]
    drawn = charts([found, found], wrong)
    assert sorted(drawn) == ["gossip-detection.svg", "gossip-mistakes.svg", "gossip-traffic.svg"]
    for text in drawn.values():
        lines = ElementTree.fromstring(text).findall("{*}polyline")
        assert 3 <= len(lines) <= 4
