"""Limits the time that validating one batch takes on the event loop.

The work is estimated from counts, in nanoseconds of CPU time. No clock is read, so the same batch always takes the same
code path.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import mypyc_attr

from sprawl_protocol.errors import TooMuchWorkError

_ENDLESS: Final = 1 << 60


@mypyc_attr(acyclic=True)
class WorkLimit:
    __slots__ = ("left",)

    def __init__(self, nanoseconds: int = _ENDLESS) -> None:
        self.left = nanoseconds

    def spend(self, nanoseconds: int) -> None:
        """Charges for work before it is done. Raises `TooMuchWorkError` if the remaining budget is too small."""
        if nanoseconds > self.left:
            raise TooMuchWorkError
        self.left -= nanoseconds
