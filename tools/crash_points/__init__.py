"""Crashes a node's storage before each write, sync and rename of an operation, and again at each step of the recovery.

`operations.py` has the operations, as scripts for the storage of `stage.py`. `model.py` knows what a start must find
afterwards. `sweep.py` tries all crash points in turn. `docs/inside/tests.md#simulation` describes the command.
"""
