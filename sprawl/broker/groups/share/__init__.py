"""Members of share groups (KIP-932), and the partitions that each of them reads.

Read `group.py` first: it decides on heartbeats. A partition may go to several members, so no member waits for another.
`assignor.py` computes the assignment. The state changes by records only (`records.py`).
Everything here is pure; `sprawl.broker.groups.coordinator.share_shell` does the I/O. Deliveries of records are in
`sprawl.broker.share`.
"""
