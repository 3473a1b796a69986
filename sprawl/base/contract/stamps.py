"""Stamps, which distinguish a data directory from an older copy of itself.

A directory counts its runs, and ticks within each run. It stores a stamp before it sends that stamp to a witness, which
is the bucket or another broker. After a crash, the directory therefore has every stamp that a witness has. Only a copy
can lack one:

    the directory   run 7 (a3f0), tick 12 --- tick 40 --- run 8 (91cc), tick 3
    its copy                      tick 12 --- run 8 (5e07), tick 900              has neither of the later stamps
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall


class DirectoryStamp(Struct, frozen=True, array_like=True):
    run: int
    token: str
    """Random for each run, because two copies count the same runs."""
    tick: int
    time_ms: int
    """For messages only."""


class DirectoryPast(Struct, frozen=True):
    stamps: tuple[DirectoryStamp, ...] = ()
    """The last stamp of each remembered run, the oldest first."""
    first_run: int = 0
    """Earlier runs are forgotten, and count as the directory's own."""

    @property
    def next_run(self) -> int:
        return self.stamps[-1].run + 1 if self.stamps else self.first_run

    def has(self, stamp: DirectoryStamp) -> bool:
        return stamp.run < self.first_run or any(
            (own.run, own.token) == (stamp.run, stamp.token) and own.tick >= stamp.tick for own in self.stamps
        )


class ShownPast(Struct, frozen=True):
    directory_id: str
    past: DirectoryPast


WITNESS: Final = NodeCall[ShownPast, DirectoryStamp | None]("witness", needs_metadata=False)
"""Returns the newest stamp that the called broker has of that directory."""
