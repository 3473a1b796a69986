"""Keeps `sprawl.contract.diagnosis` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.base.contract import diagnosis

sys.modules[__name__] = diagnosis
