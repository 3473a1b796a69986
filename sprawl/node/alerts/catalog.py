"""Collects the alert rules of all modules of this package."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from sprawl.base.contract.alerts import Alert
from sprawl.node import alerts
from sprawl.node.alerts.brokers import not_started
from sprawl.node.alerts.rule import AlertKind, AlertRule, WatchedNode


def _declared() -> dict[str, AlertRule]:
    rules: dict[str, AlertRule] = {}
    for module in iter_modules(alerts.__path__, f"{alerts.__name__}."):
        for rule in vars(import_module(module.name)).values():
            if isinstance(rule, AlertRule):
                first = rules.setdefault(rule.kind.name, rule)
                assert first is rule, f"two alerts have the name {rule.kind.name}"
    return rules


RULES: Final[Mapping[str, AlertRule]] = _declared()


class NodeConditions:
    """The conditions of one node, which its `Watch` evaluates."""

    def __init__(self) -> None:
        self._conditions = {rule.kind: rule.new_condition() for rule in RULES.values()}

    def of_start(self, watch: WatchedNode, node: int) -> Iterator[tuple[Alert, float]]:
        return self._holding([not_started.kind], watch, node)

    def of_node(self, watch: WatchedNode, node: int) -> Iterator[tuple[Alert, float]]:
        return self._holding(self._conditions, watch, node)

    def _holding(self, kinds: Iterable[AlertKind], watch: WatchedNode, node: int) -> Iterator[tuple[Alert, float]]:
        return ((kind.alert(node, held), kind.after) for kind in kinds for held in self._conditions[kind](watch))
