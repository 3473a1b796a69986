"""Declares a call between brokers: its name, and the types of its query and its answer.

    WAITING = NodeCall[WaitingQuery, list[WaitingRecord]]("waiting")

`sprawl.cluster.calls` sends and serves the calls.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from typing import Any, Final, get_args

import msgspec


class AnsweredBy(Enum):
    EVERY_NODE = auto()
    CONTROLLER = auto()


EVERY_NODE: Final = AnsweredBy.EVERY_NODE
CONTROLLER: Final = AnsweredBy.CONTROLLER


class NoQuery(msgspec.Struct, frozen=True):
    """The query of a call without arguments."""


@dataclass(eq=False)
class NodeCall[Q, A]:
    """One call between nodes. Its type arguments are required, because they decode the JSON."""

    name: str
    _: KW_ONLY
    answered_by: AnsweredBy = EVERY_NODE
    seconds: float | None = None
    """Timeout. Default: 2 s if several brokers are called, 10 s for one broker, 30 s for the controller."""
    channel: str = ""
    """Name of the connection. A slow call needs its own, because calls on one connection wait for each other."""
    cancellable: bool = False
    """True for long calls: each has its own connection instead of a `channel`, and ends when its caller is
    cancelled.
    """
    variant: tuple[str, str | bool] | None = None
    """A JSON field of the query and its value, which distinguish calls that were released under one name."""
    needs_metadata: bool = True
    """False for calls that a starting broker serves before it has loaded the cluster's topics and ACLs."""

    @property
    def full_name(self) -> str:
        return self.name if self.variant is None else f"{self.name} {self.variant[1]}"

    def query_json(self, query: Q) -> object:
        return query if self.variant is None else dict([self.variant]) | msgspec.to_builtins(query)

    def parse_query(self, json_value: object) -> Q:
        """Converts JSON to the call's request type. Raises `msgspec.ValidationError`."""
        query: Q = msgspec.convert(json_value, self._types[0], str_keys=True)
        return query

    def parse_answer(self, json_value: object) -> A:
        """Converts JSON to the call's response type. Raises `msgspec.ValidationError`."""
        answer: A = msgspec.convert(json_value, self._types[1], str_keys=True)
        return answer

    @property
    def _types(self) -> tuple[Any, ...]:
        return get_args(vars(self)["__orig_class__"])


@dataclass(frozen=True)
class NodeAnswers[A]:
    by_node: Mapping[int, A]
    silent: list[int]
    """Brokers that did not respond, because they are offline, overloaded, or too old for the call."""

    def rows[Row](self: NodeAnswers[Iterable[Row]]) -> list[Row]:
        """Concatenates the responses, which must be lists."""
        return [row for answer in self.by_node.values() for row in answer]
