"""docs/evidence.md: the last results of the long trials, as `tools/trial.py` has stored them."""

from __future__ import annotations

from tools.trial import stored_trials

_HEAD = """# Evidence

The last results of the trials that take too long for `make test`. [Simulation](inside/simulation.md) and
[chaos tests](inside/chaos.md) describe what they check. A result holds for its commit, not for later ones.

This page is generated. To repeat a trial and store its result, run `python -m tools.trial "NAME" -- COMMAND`.
Trials that ran in parts have a summary in place of their last line. Many of Kafka's own request tests do not pass,
because of [known differences](differences.md#in-answers).

| trial | outcome | last line of its output | commit | day | command |
|---|---|---|---|---|---|
"""


def page() -> str:
    rows = [
        [name, "passed" if trial.passed else "**failed**", trial.summary, trial.commit, trial.day, f"`{trial.command}`"]
        for name, trial in sorted(stored_trials().items())
    ]
    return _HEAD + "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |\n" for row in rows)
