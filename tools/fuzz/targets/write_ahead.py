"""Files of the write-ahead log, as a crash or a bad disk leaves them."""

from __future__ import annotations

from random import Random
from typing import Final

from sprawl.storage.wal.write_ahead_frames import LoggedBatches, Synced, WalSegmentName, pack_frame, read_wal_segments
from tools.fuzz.verdicts import FuzzTarget

_LAP: Final = WalSegmentName(1, b"saltsalt", 0)
_NEXT_LAP: Final = WalSegmentName(2, b"pepperrr", 0)


class DamagedLapError(Exception):
    """The reader has found damage. It reports this in its result, and never raises."""


def _read(data: bytes) -> None:
    damage = read_wal_segments([(_LAP, data), (_NEXT_LAP, b"")], _LAP.boot).unreadable
    if damage is not None:
        raise DamagedLapError(damage)


def _sample(rng: Random) -> bytes:
    data = b""
    for _ in range(rng.randint(1, 4)):
        entries = [
            LoggedBatches(rng.randbytes(28), 0, position, rng.randbytes(20)) for position in range(rng.randint(1, 3))
        ]
        data += pack_frame(_LAP.salt, Synced(_LAP.number, len(data)), entries)
    return data


TARGETS: Final = (FuzzTarget("write-ahead-log", _read, (DamagedLapError,), _sample),)
