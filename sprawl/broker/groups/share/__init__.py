"""The membership and assignment of share groups (KIP-932).

Start with `group.py`, which handles heartbeats. A partition may be assigned to several members, so no member waits for
another. `assignor.py` computes the assignment, and the state changes only through records (`records.py`).
`sprawl.broker.groups.coordinator.share_shell` does the I/O, and `sprawl.broker.share` delivers the records.
"""
