"""The health of groups: one verdict for each group and topic. The symptom alerts, and the causes only explain.

Read `judge.py` first: it decides from the `facts.py` of successive looks, and has no I/O and no clock. `symptom.py`
measures the delay against its limit, at the offsets that `positions.py` chooses. `known_causes.py` and `causes.py`
explain it, and `losses.py` adds deleted records. `progress.py` and `member_stays.py` are their memory.
`departures.py` tells a failed service from a finished tool.
`base/contract/verdicts.py` has the result. `sprawl.node.collectors.group_health` collects the facts.
"""
