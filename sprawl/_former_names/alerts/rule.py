"""Keeps `sprawl.alerts.rule` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.node.alerts import rule

sys.modules[__name__] = rule
