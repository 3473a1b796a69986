"""The classic group protocol (JoinGroup and SyncGroup), as a state machine without I/O.

Start with `classic.py`. It builds on `rebalance.py` for state transitions and `roster.py` for members.
"""
