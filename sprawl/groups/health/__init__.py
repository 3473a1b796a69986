"""The health of groups: one verdict for each group and topic.

Read `judge.py` first: it decides from the `facts.py` of successive looks, and has no I/O and no clock. `causes.py`
and `losses.py` have its rules, `progress.py` and `member_stays.py` its memory. `countdown.py` tells when retention
deletes a record, and `contract/verdicts.py` has the result. `sprawl.collectors.group_health` collects the facts.
"""
