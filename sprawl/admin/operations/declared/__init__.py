"""Makes topics, groups' settings, ACLs and quotas what files declare, and writes such a file from a cluster.

`state.py` is what both a file and a cluster have. Read it first, then `plan.py`, which compares the two.
`folders.py` reads the files, and `applying.py` carries a plan out.
"""
