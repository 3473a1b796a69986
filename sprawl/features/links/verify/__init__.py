"""`link verify`: an inventory of the source. Whatever the source has is the same here, or is named with a remedy.

Read `base/contract/link_findings.py` first.
`inventory.py` reads both sides, `ranges.py` compares records, and `results.py` stores what
must outlast a restart. `verifier.py` answers operators, and repeats the inventory for `link describe` and for alerts.
"""
