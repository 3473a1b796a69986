"""In the morning of docs/inside/forecast.md, leaders move before the peak, and no node is overloaded."""

from __future__ import annotations

import numpy as np
import pytest

from tools.balancer_day import chart, play


@pytest.mark.long
def test_leaders_move_before_a_node_would_have_too_much() -> None:
    morning = play(seed=1)
    too_much = int(np.flatnonzero((morning.alone > 1).any(axis=0))[0])
    assert morning.moves
    assert morning.moves[0][0] < too_much
    assert morning.minutes_beyond(morning.balanced) < morning.minutes_beyond(morning.alone) / 4
    assert "the first leader moves at" in chart(morning)
