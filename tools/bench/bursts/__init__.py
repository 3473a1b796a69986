"""Measures how much a burst of other clients delays an unrelated application, the *bystander*.

Read `__main__.py` first. `bursts.py` has the bursts with their targets, and `bystander.py` measures the latency.
"""
