"""docs/evidence.md: the last results of the long trials, as `tools/trial.py` has stored them."""

from __future__ import annotations

from tools.trial import stored_trials

_HEAD = """# Evidence

This page lists the results of Sprawl's long-running tests, such as crash, failover and power-failure tests, which take
too long for `make test`. Each result applies to the commit in its row. [Simulation](inside/simulation.md) and
[chaos tests](inside/chaos.md) describe what the tests check.

Kafka's own tests run with Sprawl in place of Kafka's test cluster, through an adapter that is not in this repository.
**The wording of error messages is ignored.** A failed test is *deliberately different* if it detects a
[documented difference](differences.md), and *not applicable* if it needs a Java plug-in, a separate controller,
or an object or metric in the broker's JVM. Any other failure is *unexplained*, and fails the row. A test ends at its
first failure, so its later assertions are not checked. The adapter runs 51 of Kafka's test classes. It omits
some of their tests, such as those of log levels, several data directories, unclean elections and epoch overflow.

This page is generated. To run a test and store its result, use `python -m tools.trial "NAME" -- COMMAND`.

| test | outcome | summary | commit | date | command |
|---|---|---|---|---|---|
"""


def page() -> str:
    rows = [
        [name, "passed" if trial.passed else "**failed**", trial.summary, trial.commit, trial.day, f"`{trial.command}`"]
        for name, trial in sorted(stored_trials().items())
    ]
    return _HEAD + "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |\n" for row in rows)
