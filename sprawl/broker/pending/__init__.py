"""Holds the Produce and Fetch requests that wait: for records, for replicas, or for their turn.

Kafka calls this the purgatory. Read `pending_fetch.py` and `produce_answer.py` first.
"""
