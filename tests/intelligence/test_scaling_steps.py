"""Changes the number of nodes as advised: drains nodes before they go, asks once, and forgets the request
afterwards."""

from __future__ import annotations

from collections.abc import Collection
from itertools import product

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.intelligence.scaling.steps import (
    RETRY_SECONDS,
    CallCommand,
    DrainNode,
    KeepNode,
    Nodes,
    Steps,
    UnregisterNode,
)


def nodes(active: Collection[int], drained: Collection[int] = (), holding: Collection[int] | None = None) -> Nodes:
    return Nodes({1, 2, 3, 4}, active, drained, active if holding is None else holding)


ALL = nodes([1, 2, 3, 4])


def test_autoscaler_does_nothing_at_advised_node_count() -> None:
    assert Steps().next(0, ALL, 4) is None


def test_autoscaler_repeats_scale_up_command_if_no_node_joins() -> None:
    steps = Steps()
    assert steps.next(0, ALL, 6) == CallCommand(6)
    assert steps.next(1, ALL, 6) is None
    assert steps.next(RETRY_SECONDS, ALL, 6) == CallCommand(6)


def test_the_last_node_is_drained_stopped_and_forgotten() -> None:
    steps = Steps()
    assert steps.next(0, ALL, 3) == DrainNode(4)
    assert steps.next(1, ALL, 3) == DrainNode(4), "it was refused"
    assert steps.next(2, nodes([1, 2, 3, 4], [4]), 3) is None, "it still has something"
    empty = nodes([1, 2, 3, 4], [4], [1, 2, 3])
    assert steps.next(3, empty, 3) == CallCommand(3, leaving=4)
    assert steps.next(4, empty, 3) is None
    assert steps.next(5, nodes([1, 2, 3], [4], [1, 2, 3]), 3) == UnregisterNode(4)
    assert steps.next(6, Nodes({1, 2, 3}, {1, 2, 3}, set(), {1, 2, 3}), 3) is None
    assert steps.leaving is None


def test_a_node_that_was_to_leave_stays_when_it_is_needed() -> None:
    steps = Steps(leaving=4)
    assert steps.next(0, nodes([1, 2, 3, 4], [4]), 4) == KeepNode(4)
    assert steps.next(1, ALL, 4) is None


def test_autoscaler_does_not_stop_node_drained_by_operator() -> None:
    drained = nodes([1, 2, 3, 4], [2], [1, 3, 4])
    assert Steps().next(0, drained, 3) is None
    assert Steps().next(0, drained, 4) == CallCommand(5), "three take part, and four are to"


def test_the_next_controller_goes_on_with_what_was_leaving() -> None:
    assert Steps(leaving=4).next(0, nodes([1, 2, 3, 4], [4], [1, 2, 3]), 3) == CallCommand(3, leaving=4)


def test_a_command_with_a_quote_too_many_is_refused_as_a_setting() -> None:
    with pytest.raises(ConfigError, match="balanced quotes"):
        BrokerConfig.of({"sprawl.autoscale.command": "scale 'up"})


def test_a_lower_number_only_ever_removes_the_empty_last_node_while_all_run():
    subsets = [{node for node in (1, 2, 3, 4) if bits >> node & 1} for bits in range(0, 32, 2)]
    removals = 0
    for active, drained, holding, leaving, advised in product(subsets, subsets, subsets, (None, 3, 4), (1, 3, 4)):
        step = Steps(leaving).next(0, nodes(active, drained, holding), advised)
        if isinstance(step, CallCommand) and step.nodes < 4:
            assert (step, len(active), 4 in drained, 4 in holding) == (CallCommand(3, 4), 4, True, False)
            removals += 1
        if isinstance(step, DrainNode):
            assert (step.node, active >= {1, 2, 3}) == (4, True)
    assert removals
