"""Keeps `sprawl.api.declarations` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.admin.http import declarations

sys.modules[__name__] = declarations
