"""Kafka's own tools, where Java and Kafka are at hand: the judge of files that claim to be in Kafka's format."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path

from tools.bench.kafka_dist import obtain


def dump_log_segments(files: Sequence[Path], *options: str) -> str:
    """Returns what Kafka's DumpLogSegments prints of some files; fails if it finds a batch that is not valid."""
    dist = obtain()
    arguments = ("org.apache.kafka.tools.DumpLogSegments", *options, "--files", ",".join(map(str, files)))
    command = dist.command(*arguments, options=dist.short_lived)
    run = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert run.returncode == 0, run.stderr
    assert "isvalid: false" not in run.stdout
    return run.stdout
