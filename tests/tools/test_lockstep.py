"""The lockstep meter runs against today's node."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="the meter reads /proc")
def test_the_meter_counts_the_steps_of_a_batch():
    command = [sys.executable, "-m", "tools.bench.lockstep", "commits", "--beside=none", "--turns=0", "--by=module"]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    rows = [line.split() for line in done.stdout.splitlines() if line]
    instructions, calls = next(map(float, row[1:]) for row in rows if row[0] == "source")
    assert instructions > calls > 0
    assert {"sprawl_protocol.batches", "sprawl.handlers.offsets"} <= {row[-1] for row in rows}
