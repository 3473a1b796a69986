"""Keeps `sprawl.reporting.alerts` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.base.reporting import alerts

sys.modules[__name__] = alerts
