"""Delivers records to share groups (KIP-932), whose members share partitions and acknowledge records individually.

Start with `share_partition.py`, which decides which records a member acquires, and tracks their state.
`share_sessions.py` tracks the partitions that a member fetches from a broker. `partition_state.py` is the state that
the share coordinator stores for the next leader. Membership and assignment are in `sprawl.broker.groups.share`.
"""
