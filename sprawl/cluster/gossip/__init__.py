"""Gossip between nodes: membership and load, by SWIM with Lifeguard.

Read `swim.py` first: the protocol as a plain state machine. `gossip.py` gives it sockets and timers. Gossip only gives
hints; the metadata quorum decides.
"""
