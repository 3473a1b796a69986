"""The tool that trains the shipped model."""

from __future__ import annotations

import pytest

from sprawl.intelligence.forecast import shipped
from tools.forecast import judged_shapes, ship, synthetic


def test_the_same_traces_give_the_same_model_with_the_features_of_the_shipped_one() -> None:
    families = synthetic.make(1, 2, 4)[:1]
    first, second = (ship.learn(families, rows_a_series=100, rounds=2) for _ in range(2))
    assert first.to_text() == second.to_text()
    assert first.features == shipped.load().features


@pytest.mark.long
@pytest.mark.parametrize("shape", ["steady growth", "job, each 25 to 110 minutes"])
def test_shipped_model_foresees_the_shapes_of_another_generator(shape: str) -> None:
    score = judged_shapes.of_shape(shape, clusters=4, seed=3)
    assert score.error < 0.8
    assert score.record.foreseen > score.record.false
