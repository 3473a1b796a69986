"""Searches all files and objects of a topic for the values of one key, so that an erasure is observed.

Read `cluster_search.py` first. `features/erasure/operations.py` writes the tombstones.
"""
