"""Delay topics: their records get to another topic when they are due.

The leader of each partition runs a copier. Begin with `copy_plan.py`, which decides what to copy.
"""
