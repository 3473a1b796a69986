"""docs/alerts.md: every alert, with the severity and the delay of its rule, and its text in `alert_remedies.md`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from sprawl.operations.alerts import UNWATCHED
from sprawl.reporting.alerts import Severity
from sprawl.reporting.conditions import built_in

_REMEDIES: Final = Path(__file__).with_name("alert_remedies.md")
_HEAD: Final = """# Alerts

Each alert with its cause and the next step. [Monitoring](monitoring.md#alerts) says how to receive and silence alerts,
and [operations](operations.md) what to do in the first minute.

This page is generated from the rules and from `tools/docs/alert_remedies.md`.
"""


def _opening(severity: Severity, seconds: float) -> str:
    delay = f"{seconds / 60:g} min" if seconds >= 60 else f"{seconds:g} s"
    return f"*{severity.value.capitalize()}{f', after {delay}' if seconds else ''}.*"


def page() -> str:
    openings = {rule.name: _opening(rule.severity, rule.after) for rule in built_in()}
    openings[UNWATCHED] = _opening(Severity.WARNING, 0)
    _, *parts = re.split(r"^### (\w+)\n\n", _REMEDIES.read_text("utf-8"), flags=re.MULTILINE)
    remedies = dict(zip(parts[::2], parts[1::2], strict=True))
    if unmatched := openings.keys() ^ remedies.keys():
        raise ValueError(f"each alert needs a rule, and a section in {_REMEDIES.name}: {', '.join(sorted(unmatched))}")
    return _HEAD + "".join(f"\n### {name}\n\n{openings[name]} {text.strip()}\n" for name, text in remedies.items())
