"""Streams groups (KIP-1071): the broker assigns the tasks of a Kafka Streams application to its members.

Read `group.py` first: it decides on heartbeats. `topology.py` is the application as its members describe it, and
`topic_plan.py` finds the number of its tasks and the internal topics that it needs. `assignor.py` gives tasks to
members, and `reconciliation.py` moves them there. All replicated state is in `state.py`, which changes by records only
(`records.py`). Everything here is pure; `sprawl.broker.groups.coordinator.streams_shell` does the I/O.
"""
