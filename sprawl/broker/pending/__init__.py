"""Delayed Produce and Fetch requests, which wait for records, for replicas, or for earlier requests.

Kafka calls this the purgatory. Start with `pending_fetch.py` and `produce_answer.py`.
"""
