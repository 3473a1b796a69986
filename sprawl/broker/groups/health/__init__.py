"""Diagnoses consumer lag, with one verdict per group and topic. The lag decides the alert, and causes only explain it.

Start with `judge.py`, which decides from successive samples (`facts.py`) without I/O or a clock. `symptom.py` compares
the delay with its limit, at the offsets that `positions.py` selects. `known_causes.py` and `causes.py` explain it, and
`losses.py` adds deleted records. `progress.py` and `member_stays.py` keep the history, and `departures.py`
distinguishes a failed service from a finished job. `sprawl.node.collectors.group_health` collects the facts, and
`base/contract/verdicts.py` defines the result.
"""
