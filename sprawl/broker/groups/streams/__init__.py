"""Streams groups (KIP-1071), in which the broker assigns the tasks of a Kafka Streams application.

Start with `group.py`, which handles heartbeats. `topology.py` is the application as its members describe it, and
`topic_plan.py` derives its tasks and internal topics. `assignor.py` computes the target assignment, and
`reconciliation.py` moves tasks between members. All replicated state is in `state.py`, and changes only through records
(`records.py`). `sprawl.broker.groups.coordinator.streams_shell` does the I/O.
"""
