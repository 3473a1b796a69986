"""Changes the home of a topic: the cluster that assigns its offsets.

The active controller takes the operator's request (`orders.py`) and carries out a promotion, a return or a failover.
It asks the leaders of the topic's partitions to hold producers first (`promoting_leader.py`, `returning_leader.py`).
Read `topic_leaders.py` first.
"""
