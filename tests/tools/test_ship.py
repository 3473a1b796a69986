"""The tool that trains the shipped model."""

from __future__ import annotations

from sprawl.intelligence.forecast import shipped
from tools.forecast import ship, synthetic


def test_the_same_traces_give_the_same_model_with_the_features_of_the_shipped_one() -> None:
    families = synthetic.make(1, 2, 4)[:1]
    first, second = (ship.learn(families, rows_a_series=100, rounds=2) for _ in range(2))
    assert first.to_text() == second.to_text()
    assert first.features == shipped.load().features
