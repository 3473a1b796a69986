"""docs/evidence.md: the last results of the long trials, as `make evidence` has stored them."""

from __future__ import annotations

from pathlib import Path

from tools.evidence.catalog import CATALOG, TRIALS, EvidenceTopic
from tools.evidence.results import RESULTS, TrialResult, stored_results

_HEAD = """# Evidence

This page lists the results of Sprawl's long-running tests, such as crash, failover and power-failure tests, which take
too long for `make test`. Each result applies to the commit in its row. [Simulation](inside/tests.md#simulation) and
[chaos tests](inside/tests.md#chaos-tests) describe what the tests check.

    make evidence                      # run the rows that this release lacks, with new seeds; takes hours
    make evidence ARGS=--list          # show which rows are due, and how long each trial takes
    make evidence ARGS='rack power'    # select rows or sections; --again repeats them after a fix

`make evidence` generates this page. It skips the trials that the host cannot run, and resumes after an interruption.
To store the result of a trial from another repository, use `python -m tools.trial "NAME" -- COMMAND`.
"""
_INTRODUCTIONS = {
    EvidenceTopic.DURABILITY: """\
A row shows only its latest seeds.

""",
    EvidenceTopic.AVAILABILITY: """\
The lasting network faults allow no stall after 30 s, except on a single unstable link. A run therefore also fails if it
meets another [exception to that promise](cluster.md#bad-networks).

""",
    EvidenceTopic.COMPATIBILITY: """\
Kafka's own tests run with Sprawl in place of Kafka's test cluster, through an adapter that is not in this repository.
**The wording of error messages is ignored.** A failed test is *deliberately different* if it detects a
[documented difference](differences.md), and *not applicable* if it needs a Java plug-in, a separate controller,
or an object or metric in the broker's JVM. Any other failure is *unexplained*, and fails the row, with one exception:
`testClassicConsumerCloseOnBrokerShutdown` *depends on timing*. If its group forms within its poll of 100 ms, the
consumer waits for an automatic commit when it closes, and the test fails.

A test ends at its first failure, so its later assertions are not checked. The adapter runs 51 of Kafka's test classes.
It omits some of their tests, such as those of log levels, several data directories, unclean elections and epoch
overflow.

""",
}
_TABLE_HEAD = "| test | outcome | summary | commit | date | command |\n|---|---|---|---|---|---|\n"


def page(path: Path = RESULTS) -> str:
    results = stored_results(path)
    text = _HEAD
    for topic, trials in CATALOG.items():
        text += f"\n## {topic.value}\n\n{_INTRODUCTIONS.get(topic, '')}{_TABLE_HEAD}"
        text += "".join(_row(trial.name, results.get(trial.name)) for trial in trials)

    if others := sorted(results.keys() - {trial.name for trial in TRIALS}):
        text += f"\n## Other trials\n\n{_TABLE_HEAD}" + "".join(_row(name, results[name]) for name in others)
    return text


def _row(name: str, result: TrialResult | None) -> str:
    if result is None:
        return f"| {name} | not run yet | | | | |\n"
    outcome = "passed" if result.passed else "**failed**"
    cells = [name, outcome, result.summary, result.commit, result.day, f"`{result.command}`"]
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"
