"""`make evidence` runs exactly the trials that are due, and survives trials that fail or hang."""

import json
import shlex
import subprocess
from importlib.util import find_spec

import psutil
import pytest

from tools.arguments import UsageError
from tools.evidence import __main__ as evidence
from tools.evidence.catalog import CATALOG, TRIALS, EvidenceTopic, EvidenceTrial
from tools.evidence.results import stored_results
from tools.evidence.running import run_trial
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("git")

PROGRAM = """import sys
{imports}
with open("build/runs", "a") as runs:
    print(*sys.argv[1:], file=runs)
print("starting", "a summary", "", sep="\\n")
"""
FIRST = EvidenceTrial("First", "python -m tools.first first {seed}", 1)
SECOND = EvidenceTrial("Second", "python -m tools.second second {seed}", 1)


class Checkout:
    def __init__(self, top):
        self.top = top
        self.results = top / "tools/evidence/results.json"
        self.evidence = evidence.EvidenceRun(top, self.results)
        for name in ("sprawl/broker.py", "docs/evidence.md", "tools/__init__.py", "tools/shared.py", "build/runs"):
            self.write(name, "")
        self.write(".gitignore", "build/\n__pycache__/")
        self.write("tools/evidence/results.json", "{}")
        self.write("tools/first.py", PROGRAM.format(imports="from tools import shared"))
        self.write("tools/second/__main__.py", PROGRAM.format(imports=""))
        commit = "git init && git add . && git -c user.name=a -c user.email=a@example.com commit -m start"
        subprocess.run(commit, shell=True, cwd=top, check=True, capture_output=True)

    def write(self, name, text):
        (self.top / name).parent.mkdir(parents=True, exist_ok=True)
        (self.top / name).write_text(text)

    def run(self, *trials, **options):
        """Returns the seed of each trial that ran, by its name."""
        self.write("build/runs", "")
        self.succeeded = self.evidence.run(trials or (FIRST, SECOND), **options)
        return dict(line.split() for line in (self.top / "build/runs").read_text().splitlines())


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_results_are_stored_with_their_seed_and_appear_on_the_page(checkout):
    assert "never run" in checkout.evidence.describe(FIRST)
    seeds = checkout.run()
    results = stored_results(checkout.results)
    assert (results["First"].summary, results["First"].command.split()[-1]) == ("a summary", seeds["first"])
    assert "dirty" not in results["Second"].commit, "the first result is no input of the second trial"
    assert "| Second | passed | a summary |" in (checkout.top / "docs/evidence.md").read_text()
    assert checkout.run(again=True)["first"] != seeds["first"]


def test_a_row_is_due_once_per_release(checkout, monkeypatch):
    checkout.run()
    checkout.write("sprawl/broker.py", "# changed")
    assert checkout.run() == {}

    monkeypatch.setattr(evidence, "__version__", "99.0.0")
    assert "passed, due" in checkout.evidence.describe(FIRST)
    assert checkout.run().keys() == {"first", "second"}
    assert stored_results(checkout.results)["First"].commit.endswith("-dirty")


def test_run_resumes_with_the_trial_that_was_interrupted(checkout, monkeypatch):
    def interrupt_second(trial, *arguments):
        if trial is SECOND:
            raise KeyboardInterrupt
        return run_trial(trial, *arguments)

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(evidence, "run_trial", interrupt_second)
        checkout.run()
    assert checkout.run().keys() == {"second"}


def test_failure_neither_stops_the_run_nor_is_retried(checkout):
    checkout.write("tools/shared.py", "raise SystemExit(3)")
    assert (checkout.run().keys(), checkout.succeeded) == ({"second"}, False)
    failure = stored_results(checkout.results)["First"]
    assert "code 3" in failure.summary

    assert (checkout.run(), checkout.succeeded) == ({}, False)
    assert stored_results(checkout.results)["First"] == failure


def test_trial_that_cannot_run_here_is_skipped_with_the_reason(checkout):
    trial = EvidenceTrial("First", FIRST.command, 1, needs=("no-such-program",))
    assert (checkout.run(trial), checkout.succeeded) == ({}, True)
    assert "no-such-program is not installed" in checkout.evidence.describe(trial)


def test_hanging_trial_fails_and_leaves_no_process(checkout):
    log = checkout.top / "build/log"
    with log.open("w") as output:
        result = run_trial(FIRST, ["sh", "-c", "setsid sleep 1000 & echo $!; wait"], checkout.top, output, 2)
    assert (result.passed, result.summary) == (False, "The trial was stopped after 2 s.")
    child = int(log.read_text())
    until("the end of the child", lambda: not psutil.pid_exists(child) or psutil.Process(child).status() == "zombie")


@pytest.mark.needs("make")
def test_make_in_a_trial_does_not_inherit_the_selection_of_rows(checkout, monkeypatch):
    checkout.write("Makefile", "start:\n\t@echo 'start$(ARGS)'\n")
    monkeypatch.setenv("ARGS", "release")  # `make evidence ARGS=release` exports both variables
    monkeypatch.setenv("MAKEFLAGS", " -- ARGS=release")
    with (checkout.top / "build/log").open("w") as output:
        result = run_trial(FIRST, ["make", "--no-print-directory"], checkout.top, output)
    assert result.summary == "start"


def test_words_select_rows_and_sections():
    assert evidence.select([]) == list(TRIALS)
    assert [trial.name for trial in evidence.select(["LOSS OF"])] == ["Loss of a host", "Loss of a rack"]
    assert evidence.select(["durability"]) == list(CATALOG[EvidenceTopic.DURABILITY])
    with pytest.raises(UsageError, match="typo"):
        evidence.select(["durability", "typo"])


def test_the_program_of_each_trial_exists():
    modules = [shlex.split(trial.command)[2] for trial in TRIALS if trial.command.startswith("python")]
    assert modules and [module for module in modules if find_spec(module) is None] == []


def test_summaries_of_chaos_and_release_tests_count_their_output():
    summarize = {trial.name: trial.summarize for trial in TRIALS}
    report = {
        "operations": {"acked": 1200},
        "faults": {"kill": 2, "loss": 3},
        "problems": [],
        "longest_gap_seconds": {},
    }
    assert "1,200 records were acknowledged during 5 faults" in summarize["Chaos with network faults"](
        [json.dumps(report)]
    )
    totals = [
        "== 1 failed, 1000 passed, 2 skipped in 9.10s ==",
        "make: done",
        "== 20 passed, 1 error in 80.00s (0:01:20) ==",
    ]
    assert "1,020 tests passed, 2 failed, and 2 were skipped" in summarize["Release tests"](totals)
