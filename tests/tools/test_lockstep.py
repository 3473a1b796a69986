"""The lockstep meter runs against today's node."""

import subprocess
import sys
from pathlib import Path

import pytest

from tools.bench.lockstep.kinds import NO_FUNCTION, TimeKind, classify

APPEND = ("CPyDef_log___Log___append", "data_path__mypyc.so")
BYTECODE = ("_PyEval_EvalFrameDefault", "python")
BOXING = ("PyLong_FromLong", "python")


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="the meter reads /proc")
def test_the_meter_counts_the_steps_of_a_batch():
    command = [sys.executable, "-m", "tools.bench.lockstep", "commits", "--beside=none", "--turns=0", "--by=module"]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    rows = [line.split() for line in done.stdout.splitlines() if line]
    instructions, calls = next(map(float, row[1:]) for row in rows if row[0] == "source")
    assert instructions > calls > 0
    assert {"sprawl_protocol.batches", "sprawl.broker.handlers.offsets"} <= {row[-1] for row in rows}


@pytest.mark.parametrize(
    ("stack", "function", "kind"),
    [
        ([APPEND], "log.Log.append", TimeKind.COMPILED),
        ([BOXING, APPEND, BYTECODE], "log.Log.append", TimeKind.GENERIC),
        ([BOXING, BYTECODE, APPEND], "log.Log.append", TimeKind.INTERPRETER),
        ([("vfs_write", "[kernel.kallsyms]"), BYTECODE, APPEND], "log.Log.append", TimeKind.KERNEL),
        ([BOXING], NO_FUNCTION, TimeKind.GENERIC),
    ],
)
def test_a_sample_counts_for_its_nearest_compiled_function(stack, function, kind):
    assert classify([*stack, ("uv_run", "loop.so"), BYTECODE]) == (function, kind)
