"""Share groups (KIP-932): members of a group share partitions, and acknowledge each record by itself.

Read `share_partition.py` first: it decides which records a member gets, and what becomes of them. `share_sessions.py`
knows which partitions a member fetches from this node. `partition_state.py` is what the share coordinator keeps of a
share partition, so that the next leader goes on from there. Members and assignments are in
`sprawl.broker.groups.share`.
"""
