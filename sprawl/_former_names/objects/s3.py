"""Keeps `sprawl.objects.s3` importable, because a released manual showed it (decision 70)."""

import sys

from sprawl.base.objects import s3

sys.modules[__name__] = s3
