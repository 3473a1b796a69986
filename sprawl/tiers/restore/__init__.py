"""Disaster recovery: the steps that restore a cluster from its bucket.

Start with `restore.py`, which computes what a restore will recover and what it will lose. `admin/cluster_restore.py`
runs the steps for `sprawl-admin cluster restore`.
"""
