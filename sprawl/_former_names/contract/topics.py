"""Keeps `sprawl.contract.topics` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.base.contract import topics

sys.modules[__name__] = topics
