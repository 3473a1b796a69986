"""Gossips membership and load between brokers, using SWIM with Lifeguard.

Start with `swim.py`, the protocol's state machine. `gossip.py` adds sockets and timers. Gossip provides only hints, and
the metadata quorum makes the decisions.
"""
