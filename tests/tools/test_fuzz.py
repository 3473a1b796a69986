"""Fuzzes each parser for a moment, always with the same inputs; `python -m tools.fuzz` takes longer."""

from __future__ import annotations

import gc
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from tools.fuzz.corpus import kept, shrunk
from tools.fuzz.ledger import FuzzEntry, FuzzLedger, seconds_of
from tools.fuzz.runs import fuzz
from tools.fuzz.targets import TARGETS
from tools.fuzz.verdicts import FuzzFinding, FuzzTarget, examine

INPUTS = 50


@pytest.fixture(autouse=True)
def _quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("CRITICAL")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:EdDSA is deprecated")
@pytest.mark.parametrize("target", TARGETS.values(), ids=str)
def test_a_parser_reads_an_input_or_refuses_it(target: FuzzTarget, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tools.fuzz.verdicts.MOST_SECONDS", 100)  # ends a loop; only the tool judges speed
    for seed in range(3):
        target.read(target.sample(Random(seed)))
    for path in kept(target):
        examine(target, path.read_bytes())
    report = fuzz(target, 1, inputs=INPUTS)
    assert not report.findings, f"keep it: python -m tools.fuzz {target.name} --plain"
    assert 0 < report.valid < INPUTS, "some inputs are valid, others are not"


def _read(data: bytes) -> None:
    if b"drop" in data:
        with suppress(BaseException):  # as Python does in a finalizer
            _read(b"loop")
    if b"loop" in data:
        while True:
            pass
    if b"fill" in data:
        bytearray(1 << 24)
    if b"!" in data:
        raise KeyError


BAD = FuzzTarget("bad", _read, (ValueError,), lambda _: b"")


@pytest.mark.parametrize(
    ("data", "place"),
    [
        (b"fill 13", "more than 8 MiB and 64 times the input"),
        (b"!", "KeyError in "),
    ],
)
def test_memory_and_other_exceptions_are_findings(data: bytes, place: str) -> None:
    with pytest.raises(FuzzFinding) as finding:
        examine(BAD, data)
    assert finding.value.place.startswith(place)


@pytest.mark.parametrize("data", [b"loop", b"drop", b"drop loop"])
def test_time_is_a_finding_even_if_the_interruption_is_dropped(data: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tools.fuzz.verdicts.MOST_SECONDS", 0.02)
    with pytest.raises(FuzzFinding) as finding:
        examine(BAD, data)
    assert finding.value.place == "more than 0.02 s"


def test_time_that_the_input_does_not_cause_is_no_finding(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tools.fuzz.verdicts.MOST_SECONDS", 0.3)
    collecting = []

    def slow_at_first(data: bytes) -> None:
        collecting.append(gc.isenabled())
        while len(collecting) == 1:
            pass

    assert examine(replace(BAD, read=slow_at_first), b"any").valid
    assert (collecting, gc.isenabled()) == ([False, False], True)


def test_the_input_of_a_finding_is_shrunk() -> None:
    with pytest.raises(FuzzFinding) as found:
        examine(BAD, b"some text! and more")
    assert shrunk(found.value) == b"!"


def test_the_ledger_adds_up_the_runs_of_a_target(tmp_path: Path) -> None:
    path = tmp_path / "state" / "ledger.jsonl"
    assert FuzzLedger(path).of("plain") == []
    for target, seconds in (("plain", 60.0), ("scram", 5.0), ("plain", 1.5)):
        FuzzLedger(path).add(FuzzEntry(target, "abc", seconds, inputs=10, findings=0))
    assert seconds_of(FuzzLedger(path).of("plain")) == 61.5
