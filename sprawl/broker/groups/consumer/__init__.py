"""Consumer groups of the KIP-848 protocol, in which the coordinator assigns partitions through heartbeats.

Start with `group.py`, which handles heartbeats. `assignors.py` computes the target assignment, and `reconciliation.py`
moves partitions between members. All state is in `state.py` and changes only through records (`records.py`), so that
the next coordinator reaches the same state. `sprawl.broker.groups.coordinator.consumer_shell` does the I/O.
"""
