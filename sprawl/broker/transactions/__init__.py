"""The transaction coordinator, and the allocation of producer IDs (KIP-98, KIP-890).

Start with `metadata.py`, which defines the states of a transactional ID. `state_machine.py` decides on requests without
I/O or a clock, and `records.py` encodes the states for `__transaction_state`.

`shard.py` holds the transactional IDs of one partition, and writes its decisions. `markers.py` then sends markers to
the partition leaders. `owed_markers.py` keeps the markers for deleted topics, which `topic_ids.py` distinguishes from
new topics of the same name. Request handlers call `coordinator.py`, and partition leaders query coordinators through
`verifier.py`.
"""
