"""Changes a topic's home, which is the cluster that assigns its offsets.

The active controller receives the operator's request (`orders.py`) and performs a promotion, a return or a failover. It
first asks the partition leaders to hold produce requests (`promoting_leader.py`, `returning_leader.py`). Start with
`topic_leaders.py`.
"""
