"""Simulates whole clusters on virtual time. One simulated run is a world, which has one story and any workloads.

A workload (`workload.py`) runs clients and checks their guarantees. A story (`story.py`) injects faults or operator
actions meanwhile. Read `run.py` first: it lists and composes both. `mutants` has the bugs that the worlds must catch.
"""
