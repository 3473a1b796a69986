"""Collects the alert rules of all modules of this package."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from sprawl import alerts
from sprawl.alerts.rule import AlertRule


def _declared() -> dict[str, AlertRule]:
    rules: dict[str, AlertRule] = {}
    for module in iter_modules(alerts.__path__, f"{alerts.__name__}."):
        for rule in vars(import_module(module.name)).values():
            if isinstance(rule, AlertRule):
                first = rules.setdefault(rule.kind.name, rule)
                assert first is rule, f"two alerts have the name {rule.kind.name}"
    return rules


RULES: Final[Mapping[str, AlertRule]] = _declared()
