"""Checks that the bucket still contains what a restore needs, and has damaged segments repaired.

Start with `audit.py`, which `sprawl-admin tier verify` runs directly. `auditor.py` schedules it in a broker.
"""
