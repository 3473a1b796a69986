"""Runs the `sprawl` command with small WAL segments, and logs whenever producers have waited for a rotation."""

from __future__ import annotations

import sys
from typing import Final
from unittest.mock import patch

from sprawl.node import node
from sprawl.server import cli
from sprawl.storage.files.volume import Volume

ROTATION_WAIT: Final = "producers waited for a WAL rotation"
_WAL_SEGMENT_BYTES: Final = 32 * 1024


def main() -> None:
    record_rotation_wait = Volume.record_rotation_wait

    def record_and_log(volume: Volume, began: float) -> None:
        record_rotation_wait(volume, began)
        print(ROTATION_WAIT, file=sys.stderr)

    with (
        patch.object(node, "WAL_SEGMENT_BYTES", _WAL_SEGMENT_BYTES),
        patch.object(Volume, "record_rotation_wait", record_and_log),
    ):
        cli.main()


if __name__ == "__main__":
    main()
