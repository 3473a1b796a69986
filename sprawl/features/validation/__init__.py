"""Refuses produced records that break the schema rules of their topic (`base/config/validation.py`).

Read `validator.py` first. `subjects.py` asks the registry about schema ids, `inspection.py` judges each record, and
`leading_ids.py` finds the ids of a whole batch quickly. `refusals.py` keeps the reasons for operators.
"""
