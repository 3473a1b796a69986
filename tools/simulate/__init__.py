"""Whole clusters on virtual time. A world has one story, and any workloads.

A workload (`workload.py`) runs clients, and checks its own promise. A story (`story.py`) is what happens meanwhile.
Read `run.py` first: it has the list of each, and composes them. `mutants` has the bugs that the worlds must catch.
"""
