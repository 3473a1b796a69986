"""Checks what clients observed against the guarantees of a Kafka log, for real and simulated clusters alike.

Each client writes a journal (`entries.py`), and `judge.py` checks all journals after the run, for the properties of
Jepsen's Kafka test. `ledger.py` checks reads as they happen, and `transactions.py` checks atomicity.
"""
