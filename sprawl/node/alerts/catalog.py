"""Collects the alert rules of this package and of the optional features."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from importlib import import_module
from pkgutil import iter_modules
from typing import TYPE_CHECKING, Final

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.manifests import FeatureManifest
from sprawl.node import alerts
from sprawl.node.alerts.brokers import not_started
from sprawl.node.alerts.rule import AlertKind, AlertRule, Conditions

if TYPE_CHECKING:
    from sprawl.node.collectors.watch import Watch


def _rules_in(modules: Iterable[str | None]) -> dict[str, AlertRule]:
    rules: dict[str, AlertRule] = {}
    for module in filter(None, modules):
        for rule in vars(import_module(module)).values():
            if isinstance(rule, AlertRule):
                first = rules.setdefault(rule.kind.name, rule)
                assert first is rule, f"two alerts have the name {rule.kind.name}"
    return rules


def all_rules(features: Iterable[FeatureManifest]) -> dict[str, AlertRule]:
    core_modules = [module.name for module in iter_modules(alerts.__path__, f"{alerts.__name__}.")]
    return _rules_in([*core_modules, *(manifest.alerts for manifest in features)])


CORE_RULES: Final[Mapping[str, AlertRule]] = all_rules(features=())


class NodeConditions:
    """The alert conditions of one broker, which its `Watch` evaluates."""

    def __init__(self) -> None:
        self._conditions: dict[AlertKind, Callable[[], Conditions]] = {}

    def install(self, watch: Watch) -> None:
        self._add(CORE_RULES.values(), watch)
        for manifest, feature in watch.services.optional.items():
            self._add(_rules_in([manifest.alerts]).values(), feature)

    def _add(self, rules: Iterable[AlertRule], watched: object) -> None:
        self._conditions |= {rule.kind: partial(rule.new_condition(), watched) for rule in rules}

    def of_start(self, watch: Watch, node: int) -> Iterator[tuple[Alert, float]]:
        kind = not_started.kind
        return ((kind.alert(node, held), kind.after) for held in not_started.new_condition()(watch))

    def of_node(self, node: int) -> Iterator[tuple[Alert, float]]:
        return ((kind.alert(node, held), kind.after) for kind, check in self._conditions.items() for held in check())
