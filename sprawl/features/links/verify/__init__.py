"""`link verify` checks that everything at the source is identical here, and reports each difference with a fix.

Start with `base/contract/link_findings.py`. `inventory.py` reads both clusters, `ranges.py` compares records, and
`results.py` stores what must survive a restart. `verifier.py` handles operator requests, and repeats the inventory for
`link describe` and for alerts.
"""
