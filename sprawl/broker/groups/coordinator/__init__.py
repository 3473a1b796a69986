"""The group coordinator: runs the groups of each `__consumer_offsets` partition that a broker leads.

Start with `coordinator.py`, the interface for request handlers. `shard.py` holds the state of one partition, and
`coordinator_shard.py` is its asyncio shell, which `sprawl.broker.coordinators` loads, runs and stops.
`heartbeat_groups.py` and `group_tasks.py` drive the heartbeat-based protocols. `pauses.py` lets an operator revoke all
partitions from a group's running members.
"""
