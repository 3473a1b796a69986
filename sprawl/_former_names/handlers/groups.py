"""Keeps `sprawl.handlers.groups` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.broker.handlers import groups

sys.modules[__name__] = groups
