"""Requests that are split across nodes: retries, and the errors that reach the client."""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace

import pytest

from sprawl.broker.handlers.forwarder import SplitRequest
from sprawl.broker.routing.isolation import Isolation
from sprawl_protocol.errors import ErrorCode
from tools.simulated_runtime import Simulation

Answer = tuple[str, int]


def ask(answers: Sequence[ErrorCode], *, repeatable: bool) -> tuple[Answer, int]:
    """Returns the client's answer for one partition, and the number of requests to its node. The last answer is
    repeated for ever."""
    asked = 0

    async def send(node: int, parts: Sequence[str]) -> list[Answer]:
        nonlocal asked
        asked += 1
        return [(part, int(answers[min(asked, len(answers)) - 1])) for part in parts]

    with Simulation(1) as world:
        spread: SplitRequest[str, Answer] = SplitRequest(
            node_of=lambda part: 2,
            send=send,
            error_of=lambda answer: answer[1],
            refusal=lambda part, error: (part, int(error)),
            forwarder=SimpleNamespace(clock=world.driver.runtime.clock, isolation=Isolation()),
            repeatable=lambda part: repeatable,
        )
        (told,) = world.run(spread.ask(["a"], 1.0))
    return told, asked


def test_request_to_a_starting_broker_is_retried() -> None:
    told, asked = ask([ErrorCode.BROKER_NOT_AVAILABLE, ErrorCode.NONE], repeatable=True)
    assert told == ("a", 0)
    assert asked == 2


def test_fenced_leader_epoch_is_returned_without_a_retry() -> None:
    told, asked = ask([ErrorCode.FENCED_LEADER_EPOCH], repeatable=True)
    assert (told, asked) == (("a", int(ErrorCode.FENCED_LEADER_EPOCH)), 1)


@pytest.mark.parametrize("repeatable", [True, False])
def test_request_to_starting_leader_returns_retriable_error(repeatable: bool) -> None:
    told, asked = ask([ErrorCode.BROKER_NOT_AVAILABLE], repeatable=repeatable)
    assert told == ("a", int(ErrorCode.LEADER_NOT_AVAILABLE))
    assert (asked > 1) is repeatable
