"""Keeps `sprawl.objects.opening` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.base.objects import opening

sys.modules[__name__] = opening
