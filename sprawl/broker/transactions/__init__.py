"""Transactions: the coordinator of transactional ids, and producer ids (KIP-98, KIP-890).

Read `metadata.py` first: the states of a transactional id and their transitions. `state_machine.py` decides on
requests, without I/O or clock. `records.py` encodes the states as records of `__transaction_state`.

`shard.py` holds the transactional ids of one partition, and writes decisions to its journal. `markers.py` sends
markers to partition leaders after a decision. `owed_markers.py` keeps those of deleted topics, which
`topic_ids.py` tells from their namesakes. `coordinator.py` is the interface that request handlers call. `verifier.py`
is the other side: it asks coordinators for the partition leaders of this node.
"""
