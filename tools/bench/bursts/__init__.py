"""Measures how much a burst of other clients delays an unrelated application, the *bystander*.

Read `__main__.py` first. `bursts.py` has the bursts, and `bystander.py` measures the latency.

Use an idle host. With three brokers, `offsets` and `producers` load only the leader of the bystander's partition.
"""
