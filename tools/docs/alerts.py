"""Writes docs/alerts.md and Prometheus' rules from the declarations in `sprawl.node.alerts`."""

from __future__ import annotations

import inspect
import json
import re
from typing import Final

from sprawl.base.contract.diagnosis import Level
from sprawl.node.alerts.catalog import all_rules
from sprawl.node.alerts.rule import AlertKind, AlertRule
from sprawl.server.features import INSTALLED_FEATURES

RULES: Final = all_rules(INSTALLED_FEATURES)
_HEAD: Final = """# Alerts

This page lists each alert with its cause and the fix. To receive and silence alerts, see
[Monitoring](monitoring.md#alerts). During an incident, start with the [runbooks](operations.md).

This page is generated from the declarations in `sprawl/node/alerts`.
"""
_RULES_HEAD: Final = """# The broker's built-in alerts as rules for Prometheus: same names, same conditions.
# `make docs` generates this file from the declarations in sprawl/node/alerts.
groups:
  - name: sprawl
    rules:
"""
_DEAD_TARGET: Final = AlertKind(
    "SprawlTargetDown",
    Level.WARNING,
    after=120,
    expr='up{job=~".*sprawl.*"} == 0 or absent(up{job=~".*sprawl.*"})',
    summary="Prometheus cannot read node $instance, so sums and other alerts lack its part",
)
"""The one alert that only Prometheus can raise."""
_SHORT_VARIABLE: Final = re.compile(r"(?<!\{\{ )\$(\w+)")


def page() -> str:
    return _HEAD + "".join(map(section, RULES.values()))


def section(rule: AlertRule) -> str:
    kind = rule.kind
    if not rule.declared.__doc__:
        raise ValueError(f"the condition of {kind.name} needs a docstring, which is its section of alerts.md")
    delay = f"{kind.after / 60:g} min" if kind.after >= 60 else f"{kind.after:g} s"
    opening = f"*{kind.level.capitalize()}{f', after {delay}' if kind.after else ''}.*"
    return f"\n### {kind.name}\n\n{opening} {inspect.cleandoc(rule.declared.__doc__)}\n"


def prometheus_rules() -> str:
    kinds = [_DEAD_TARGET, *(rule.kind for rule in RULES.values())]
    return _RULES_HEAD + "".join(prometheus_rule(kind) for kind in kinds if kind.expr is not None)


def prometheus_rule(kind: AlertKind) -> str:
    """Returns one rule as YAML. A rule without an expression has no delay, because the node has waited already."""
    seconds = round(kind.after) if kind.expr else 0
    expression = kind.expr or f'sprawl_alerts_firing{{alertname="{kind.name}"}} > 0'
    summary = _SHORT_VARIABLE.sub(r"{{ $labels.\1 }}", kind.summary).replace("$labels.value ", "$value ")
    return f"""      - alert: {kind.name}
        expr: >-
          {expression}
        for: {f"{seconds // 60}m" if seconds and seconds % 60 == 0 else f"{seconds}s"}
        labels: {{severity: {kind.level}}}
        annotations:
          summary: {json.dumps(summary)}
"""
