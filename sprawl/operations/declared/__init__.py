"""Applies topics, group settings, ACLs and quotas from files to a cluster, and exports them to such a file.

Start with `state.py`, which represents both a file and a cluster, and `plan.py`, which compares the two. `folders.py`
reads the files, and `applying.py` executes a plan.
"""
