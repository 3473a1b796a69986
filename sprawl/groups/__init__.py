"""Consumer groups: membership, rebalances and committed offsets.

Read `classic.py` first: the classic group, a pure state machine (events and `now` in, decisions out). It is built on
`rebalance.py` (state transitions), `roster.py` (members) and `deadlines.py` (timers). `offsets.py` holds a group's
committed offsets, and `records.py` encodes both as records of `__consumer_offsets`.

Groups whose members heartbeat are in `consumer/`, `share/` and `streams/`. They have in common how they are stored
(`state_records.py`), how they follow topics (`subscribed_topics.py`) and settings (`membership.py`), and how shells
decide on them (`heartbeat_groups.py`, `group_tasks.py`).

`pauses.py` lets an operator take all partitions from the running members of a group.

`shard.py` holds the state of one `__consumer_offsets` partition. `coordinator_shard.py` is the asyncio shell around it,
which `sprawl.coordinators` loads, runs and ends. `coordinator.py` is the interface that the request handlers call, and
`service.py` puts all of it together.
"""
