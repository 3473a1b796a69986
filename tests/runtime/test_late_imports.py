"""An import in a thread gives way to the other threads of a node."""

import asyncio
import sys
from importlib import import_module
from importlib.resources import files
from types import SimpleNamespace

import pytest

from sprawl.runtime.late_imports import import_in_thread
from sprawl.runtime.turns import without_thread

STEPS = ["begin of late", "begin of late.a", "begin of late.b", "end of late.b", "end of late.a", "end of late"]


class Clocks:
    """Stands for the module `time`, and notes the step after which each pause comes."""

    def __init__(self):
        self.own = self.others = 0.0
        self.busy, self.steps, self.pauses = [], [], []

    def thread_time(self):
        return self.own

    def process_time(self):
        return self.own + self.others

    def sleep(self, seconds):
        self.pauses.append(self.steps[-1])
        self.others += seconds

    def ran(self, step):
        self.steps.append(step)
        self.own += 0.001
        self.others += 0.0001 * (step in self.busy)


@pytest.fixture
def clocks(monkeypatch, tmp_path):
    """Writes the package `late`, whose import has the `STEPS`."""
    (tmp_path / "late").mkdir()
    for name, middle in {"__init__": "import late.a", "a": "import late.b", "b": ""}.items():
        lines = ["from sprawl.runtime.late_imports import time", "time.ran(f'begin of {__name__}')", middle]
        (tmp_path / "late" / f"{name}.py").write_text("\n".join([*lines, "time.ran(f'end of {__name__}')"]))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr("sprawl.runtime.late_imports.time", found := Clocks())
    yield found
    for name in ("late", "late.a", "late.b"):
        del sys.modules[name]


@pytest.mark.parametrize("busy", [[], ["begin of late.a"], ["begin of late", "end of late.b", "end of late.a"]])
async def test_an_import_pauses_once_after_each_step_in_which_another_thread_has_run(clocks, busy):
    clocks.busy = busy
    await import_in_thread(asyncio.to_thread, "late")
    assert (clocks.steps, clocks.pauses) == (STEPS, busy)
    assert (files("late") / "b.py").is_file()


async def test_other_imports_never_pause_even_after_a_late_one_has_failed(clocks):
    clocks.busy = STEPS
    with pytest.raises(ModuleNotFoundError):
        await import_in_thread(without_thread, "late_and_missing")
    import_module("late")
    assert (clocks.steps, clocks.pauses) == (STEPS, [])


async def test_a_library_with_a_finder_of_the_old_kind_does_not_break_an_import(clocks, monkeypatch):
    old = SimpleNamespace(find_module=lambda *_: None)
    monkeypatch.setattr(sys, "meta_path", [old, *sys.meta_path])
    await import_in_thread(without_thread, "late")
    assert clocks.steps == STEPS
