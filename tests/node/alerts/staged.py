"""Builds alerts for tests: directly, or from a rule and a node with given values."""

from __future__ import annotations

from collections.abc import Mapping
from types import SimpleNamespace

from msgspec.structs import replace

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import THIS_NODE, Level, Subject
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.base.reporting.alerts import ActiveCondition
from tools.docs.alerts import RULES


def alert_of(name: str, subject: Subject = THIS_NODE, cause: str = "a cause", step: str = "a step", **fields) -> Alert:
    return replace(RULES[name].kind.alert(1, ActiveCondition(subject, 1, cause, step)), **fields)


def verdict_of(kind: VerdictKind, **fields) -> Verdict:
    verdict = Verdict(kind=kind, level=Level.WARNING, cause="a cause", step="a step", group="billing", topic="orders")
    return replace(verdict, **fields)


def node_with(values: Mapping[str, object]) -> SimpleNamespace:
    """Returns a `Watch` that has only these attributes, such as `services.logs.full`, or `free_bytes()` for a call."""
    watch = SimpleNamespace()
    for path, value in values.items():
        *parents, name = path.removesuffix("()").split(".")
        owner = watch
        for parent in parents:
            owner = vars(owner).setdefault(parent, SimpleNamespace())
        setattr(owner, name, (lambda value=value: value) if path.endswith("()") else value)
    return watch


def holding(name: str, watch: object) -> list[Alert]:
    """Returns the alerts whose condition holds now. `watch` may be the values for `node_with`."""
    rule = RULES[name]
    conditions = rule.new_condition()(node_with(watch) if isinstance(watch, dict) else watch)
    return [rule.kind.alert(1, held) for held in conditions]


FULL_DISK = {
    "services.logs.full": True,
    "free_bytes()": 0,
    "stray_directories": [],
    "services.runtime.clock.in_doubt": False,
}
