"""Keeps `sprawl.contract.fields` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.base.contract import fields

sys.modules[__name__] = fields
