"""Consumer groups of the new protocol (KIP-848): the coordinator assigns partitions, and members heartbeat.

Read `group.py` first: it decides on heartbeats, after each of which a member may have another assignment. The rules
for taking partitions from one member and giving them to another are in `reconciliation.py`. `assignors.py` computes the
target assignment. All state is in `state.py`, which changes by records only (`records.py`), so that the next
coordinator comes to the same state. Everything here is pure; `sprawl.broker.groups.coordinator.consumer_shell` does the
I/O.
"""
