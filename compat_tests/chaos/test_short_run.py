"""Injects seeded faults for 30 seconds into three real nodes with an object store and librdkafka and Java clients. The
cluster must then be healthy and have lost nothing. `python -m tools.chaos` runs longer.

Only those longer runs inject corruption, because it waits for a full ISR, which takes unpredictably long under load.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from compat_tests import brokers
from tools.chaos import isolation, store

_SEED = 4
_ROOT = Path(__file__).parents[2]
_SECONDS = 420
"""Far more than a run takes: about 75 s on two idle cores."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(_SECONDS + 60),
    pytest.mark.skipif(brokers.is_kafka(), reason="clusters are started of Sprawl only"),
]


def run(directory: Path, *options: str) -> tuple[int, dict[str, object], str]:
    command = [sys.executable, "-m", "tools.chaos", "--json", "--directory", str(directory), "--seed", str(_SEED)]
    with subprocess.Popen(
        [*command, *options], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=_ROOT
    ) as process:
        try:
            out, said = process.communicate(timeout=_SECONDS)
        except subprocess.TimeoutExpired:
            process.terminate()
            out, said = process.communicate(timeout=60)
            pytest.fail(f"no end within {_SECONDS} s:\n{said[-4000:]}")
    return process.returncode, json.loads(out or "{}"), said


def judged(code: int, told: dict[str, object], said: str, directory: Path) -> None:
    if code and (kept := os.environ.get("SPRAWL_CHAOS_KEEP")):
        shutil.copytree(directory, kept, dirs_exist_ok=True)
    assert code == 0, f"{told.get('problems')}\n{said[-6000:]}"
    operations, faults = told["operations"], told["faults"]
    assert isinstance(operations, dict)
    assert isinstance(faults, dict)
    assert operations["acked"] > 1000
    assert operations["polled"] > 1000
    assert sum(faults.values()) >= 3, f"hardly any fault happened: {faults}"


def store_faults() -> tuple[list[str], str]:
    """Returns the option for an object store and its faults. At the end every object is verified, and all records are
    read back, most of them from the store."""
    return ([], "") if store.obstacle() else (["--tier"], ",store-gone,store-hangs")


def test_a_cluster_survives_half_a_minute_of_faults(tmp_path: Path) -> None:
    obstacle = isolation.obstacle()
    if obstacle:
        pytest.skip(obstacle)
    directory, (tier, more) = tmp_path / "run", store_faults()
    options = ["--minutes", "0.5", "--round", "30", "--pause", "3.5", *tier]
    judged(*run(directory, *options, "--kinds", f"kill,pause,restart,isolate,split,mute,bridge,loss{more}"), directory)


def test_cluster_survives_faults_without_network_isolation(tmp_path: Path) -> None:
    """For machines on which the run above is skipped."""
    if not isolation.obstacle():
        pytest.skip("the run above works here")
    directory, (tier, more) = tmp_path / "run", store_faults()
    options = ["--loopback", "--no-java", "--minutes", "0.5", "--round", "30", "--pause", "4", *tier]
    judged(*run(directory, *options, "--kinds", f"kill,pause,restart,split,slow{more}"), directory)
