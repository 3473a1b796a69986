"""Consumer, share and streams groups: membership, rebalances and committed offsets.

Each protocol is a state machine without I/O, in `classic`, `consumer`, `share` and `streams`. `coordinator` runs them
for the `__consumer_offsets` partitions that a broker leads, `health` measures and diagnoses consumer lag, and
`service.py` assembles the parts. Start with `classic/classic.py`.

The modules at this level are shared: committed offsets (`offsets.py`), timers (`deadlines.py`), and the records of
`__consumer_offsets` (`records.py`). The heartbeat-based protocols also share their stored state (`state_records.py`),
topic subscriptions (`subscribed_topics.py`) and membership rules (`membership.py`).
"""
